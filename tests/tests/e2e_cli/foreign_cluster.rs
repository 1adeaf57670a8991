//! Tests of commands whose endpoints include a member of another cluster.

use oarlock_test_cluster::{Cluster, MemberProcess, Oarlock, eventually, eventually_blocking};
use oarlock_tests::start_held_at_level;

async fn revision_of(cluster: &Cluster) -> u64 {
    cluster.members[0].status().await.expect("it serves").header.unwrap_or_default().revision
}

/// Runs each command that asks single members, with one foreign endpoint before the own ones.
async fn check_commands_beside(foreign: &Cluster, own: &Cluster) {
    Oarlock::new(&own.endpoints()).text(&["site", "rename", "main", "ours"]);
    Oarlock::new(&foreign.endpoints()).text(&["site", "rename", "main", "theirs"]);
    own.wait_equal_digests().await;
    let all = [&foreign.endpoints()[..1], &own.endpoints()].concat();
    let file = own.directory().join("backup").display().to_string();

    // A member that answers late has no vote, so a loaded machine may need another run. One success may be luck.
    let expect = |endpoints: &[String], command: &[&str], is_expected: &dyn Fn(i32, &str) -> bool| {
        let succeeds = || {
            let _ = std::fs::remove_file(&file);
            let ran = Oarlock::new(endpoints).run(command);
            println!("{command:?}: {ran:?}");
            is_expected(ran.code, &format!("{}{}", ran.out, ran.err))
        };
        eventually_blocking(&format!("{command:?}"), || (0..3).all(|_| succeeds()));
    };
    expect(&all, &["site", "status"], &|code, text| {
        code == 0 && text.contains("ours") && !text.contains("theirs") && text.contains("different clusters")
    });
    expect(&all, &["doctor", "-o", "json"], &|_, text| {
        text.matches(r#""role":"#).count() == own.members.len()
    });

    let refused = [
        &["site", "status"][..],
        &["site", "resume"],
        &["upgrade"],
        &["snapshot", "save", &file],
        &["doctor", "--before-restart"],
    ];
    for command in refused {
        expect(&all[..2], command, &|code, text| code != 0 && text.contains("one cluster only"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_cluster_without_a_lineage_is_told_from_a_foreign_one() {
    let (own, foreign) =
        tokio::join!(start_held_at_level(4, Cluster::prepare(3, &[])), Cluster::start(1, &[]));
    check_commands_beside(&foreign, &own).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn commands_for_single_members_leave_a_foreign_cluster_alone() {
    let (own, foreign) = tokio::join!(Cluster::start(2, &[]), Cluster::start(1, &[]));
    check_commands_beside(&foreign, &own).await;

    let lineage = own.members[0].lineage().await.expect("it serves");
    let run_pinned = |args: &[&str]| {
        Oarlock::new(&foreign.endpoints())
            .command(args)
            .env("OARLOCK_LINEAGE", &lineage)
            .output()
            .expect("it runs")
    };
    for command in [&["status"][..], &["doctor"], &["site", "status"], &["upgrade"], &["get", "/key"]] {
        let output = run_pinned(&[command, &["-o", "json", "--timeout", "4s"]].concat());
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(errors.contains(r#""reason":"WRONG_CLUSTER""#), "{command:?}: {errors}");
    }
    let pinned = run_pinned(&["status"]);
    assert!(String::from_utf8_lossy(&pinned.stderr).contains("pinned to lineage"), "{pinned:?}");
    assert!(!String::from_utf8_lossy(&pinned.stderr).contains("`oarlock status`"), "{pinned:?}");
    assert!(String::from_utf8_lossy(&pinned.stdout).contains("other cluster"), "{pinned:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_candidate_stays_with_its_cluster_from_term_to_term() {
    let (mut own, mut foreign) = tokio::join!(Cluster::start(2, &[]), Cluster::start(1, &[]));
    own.wait_equal_digests().await;
    let oarlock = Oarlock::new(&[own.endpoints(), foreign.endpoints()].concat());
    let log = own.directory().join("candidate.log");
    let count = |text| std::fs::read_to_string(&log).expect("it was created").matches(text).count();

    // The foreign member is away while the candidate chooses, so that no late answer decides.
    let revision = revision_of(&foreign).await;
    foreign.members[0].kill();
    let mut command = oarlock.command(&["--timeout", "2s", "elect", "run", "e", "--again", "--", "true"]);
    let mut candidate =
        command.stderr(std::fs::File::create(&log).expect("created")).spawn().expect("it starts");
    eventually("the first term", async || count("you are the leader") > 0).await;
    own.members.iter_mut().for_each(MemberProcess::kill);
    foreign.members[0].start();
    foreign.wait_ready().await;

    let rounds = count("a candidate again");
    eventually("two more rounds", async || count("a candidate again") >= rounds + 2).await;
    candidate.kill().expect("it runs");
    candidate.wait().expect("it ends");
    assert_eq!(revision_of(&foreign).await, revision);
}
