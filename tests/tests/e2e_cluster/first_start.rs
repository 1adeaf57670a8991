//! Tests what a member does before its first start: checking its settings, and deciding whether it may found a cluster.

use oarlock_test_cluster::{Certificates, Cluster, CommandOutput, MemberProcess, Oarlock, PATIENCE, binary};
use std::fs::File;
use std::path::Path;
use std::process::Command;

fn check(settings: &Path, text: &str) -> CommandOutput {
    std::fs::write(settings, text).expect("written");
    let mut command = Command::new(binary("oarlockd"));
    command
        .arg("--config-file")
        .arg(settings)
        .arg("--check")
        .current_dir(settings.parent().expect("a folder"));
    command.output().expect("it runs").into()
}

#[test]
fn a_check_names_file_line_and_cause_and_creates_nothing() {
    let files = Certificates::make(&["app"]);
    let settings = files.file("oarlockd.toml");
    std::fs::create_dir_all(files.file("etcd/member/wal")).expect("made");
    let tls = "listen-peer-urls = 'https://127.0.0.1:1'\npeer-trusted-ca-file = 'ca.crt'\n\
        peer-cert-file = 'member-all.crt'\npeer-key-file =";
    let good = check(&settings, &format!("{tls} 'member-all.key'\ndata-dir = 'data'"));
    assert!(good.code == 0 && !files.file("data").exists(), "{good:?}");
    for (text, line, why) in [
        ("name = 'a'\ndata-dir = data".to_owned(), 2, ""),
        ("\nelection-timeout = 300".to_owned(), 2, "five times"),
        (format!("{tls} 'missing.key'"), 4, "missing.key: cannot be read"),
        (format!("{tls} 'user-app.key'"), 4, "is not that of the certificate"),
        ("\n\nauth-token = 'jwt,sign-method=ES256,priv-key=ca.crt'".to_owned(), 3, "has no private key"),
        ("name = 'a'\ndata-dir = 'etcd'".to_owned(), 2, "from-etcd.md"),
    ] {
        let ran = check(&settings, &text);
        let is_named = ran.err.contains("oarlockd.toml") && ran.err.contains(&format!("line {line}"));
        assert!(ran.code == 2 && is_named && ran.err.contains(why), "{text}: {ran:?}");
    }
}

#[test]
fn a_check_names_the_memory_limit_and_its_source() {
    let folder = tempfile::tempdir().expect("a folder");
    let settings = folder.path().join("oarlockd.toml");
    let given = check(&settings, "memory-limit-bytes = '300MiB'");
    assert!(given.out.contains("# The memory limit is 300 MiB, from --memory-limit-bytes\n"), "{given:?}");

    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -d 409600 && exec \"$0\" --check"]).arg(binary("oarlockd"));
    let found: CommandOutput = limited.current_dir(folder.path()).output().expect("it runs").into();
    assert!(found.out.contains("# The memory limit is 400 MiB, from RLIMIT_DATA\n"), "{found:?}");
}

#[tokio::test]
async fn a_member_does_not_start_in_the_directory_of_etcd() {
    let mut cluster = Cluster::prepare(1, &[]);
    let member = &mut cluster.members[0];
    let data = member.options.data_dir.clone();
    std::fs::create_dir_all(data.join("member/snap")).expect("made");
    member.start();
    assert_eq!(member.wait_exit().await, Some(1), "{}", member.last_words());
    assert!(member.log().contains("from-etcd.md"), "{}", member.last_words());
    assert_eq!(std::fs::read_dir(data.join("member")).expect("it is there").count(), 1);
}

/// Imitates the pods of a StatefulSet, which have the same settings at every start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn members_that_lost_their_disks_found_no_second_cluster_and_return_by_invitation() {
    let mut cluster = Cluster::prepare(3, &[]);
    let invitation = |member: &MemberProcess| member.options.data_dir.with_extension("join");
    for member in &mut cluster.members {
        member.options.flags = vec![format!("--join-token-file={}", invitation(member).display())];
        member.start();
    }
    cluster.wait_ready().await;
    cluster.wait_risen().await;
    Oarlock::new(&cluster.endpoints()).text(&["put", "/k", "first cluster"]);
    // Every member's state must know that the others have started.
    for member in &cluster.members {
        member.wait_for_log("published").await;
    }
    cluster.wait_equal_digests().await;

    cluster.members.iter_mut().for_each(MemberProcess::kill);
    let kept = cluster.directory().join("kept");
    std::fs::rename(&cluster.members[1].options.data_dir, &kept).expect("moved");
    std::fs::remove_dir_all(&cluster.members[0].options.data_dir).expect("removed");
    for member in &mut cluster.members[..2] {
        member.start();
        member.wait_for_log("waiting for all members").await;
    }
    cluster.members[2].start();
    for member in &mut cluster.members[..2] {
        assert_eq!(member.wait_exit().await, Some(1), "{}", member.last_words());
        assert!(member.log().contains("oarlock member replace"), "{}", member.last_words());
    }

    std::fs::rename(&kept, &cluster.members[1].options.data_dir).expect("the disk is back");
    cluster.members[1].start();
    let oarlock = Oarlock::new(&cluster.endpoints()[1..]);
    // The leader changes members only when it has heard from the others for a while.
    let token = oarlock.retry(&["member", "replace", cluster.members[0].name()]).await;
    std::fs::write(invitation(&cluster.members[0]), token).expect("written");
    cluster.members[0].start();
    cluster.wait_ready().await;
    assert_eq!(Oarlock::new(&cluster.endpoints()[..1]).text(&["get", "/k"]), "first cluster");
}

/// After a full restart the leader has forgotten what the member had acknowledged, so only the state tells that it ran.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_its_data_is_refused_however_it_starts() {
    let mut cluster = Cluster::start(3, &[]).await;
    cluster.members[2].wait_for_log("published").await;
    cluster.wait_equal_digests().await;
    cluster.members.iter_mut().for_each(MemberProcess::kill);
    std::fs::remove_dir_all(&cluster.members[2].options.data_dir).expect("the disk is lost");
    cluster.members[..2].iter_mut().for_each(MemberProcess::start);
    cluster.wait_ready().await;

    let join = cluster.members[0].client_url();
    let lost = &mut cluster.members[2];
    let log = lost.log_path().to_owned();
    for way in ["new", "existing", "join"] {
        lost.options.initial_state = way.into();
        lost.start_with(|listed| {
            if way != "join" {
                return listed;
            }
            let words: Vec<_> = listed.get_args().collect();
            let pairs =
                words.chunks(2).filter(|pair| !pair[0].to_string_lossy().starts_with("--initial-cluster"));
            let mut joining = Command::new(listed.get_program());
            joining.args(pairs.flatten()).args(["--join", &join]);
            joining.stderr(File::options().append(true).open(&log).expect("the log exists"));
            joining
        });
        assert_eq!(lost.wait_exit().await, Some(1), "{way}: {}", lost.last_words());
        assert!(lost.log_since_start().contains("cannot be reused"), "{way}: {}", lost.last_words());
    }
}

/// Founding members probe each other before they start. If one that probes did not answer, all would wait for a timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn founding_members_that_start_together_do_not_wait_for_each_other() {
    let mut cluster = Cluster::prepare(3, &[]);
    let third = tokio::net::TcpListener::bind(("127.0.0.1", cluster.members[2].options.peer_port)).await;
    let third = third.expect("the port is free");
    let next_probe = async || tokio::time::timeout(PATIENCE, third.accept()).await.expect("a member probes");

    // The first member's probe stays without an answer, so that member keeps probing. The second member's fails at once.
    cluster.members[0].start();
    let _unanswered = next_probe().await;
    cluster.members[1].start();
    drop(next_probe().await);

    cluster.members[1].wait_for_log("data directory set up").await;
    let is_set_up = cluster.members[0].options.data_dir.join("member").exists();
    assert!(!is_set_up, "the second member has waited for the first");
}
