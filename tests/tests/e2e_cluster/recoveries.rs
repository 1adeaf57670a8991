//! Tests of how restored and forced clusters begin: their pause, their lineage and their first revision.

use crate::accidents::at;
use crate::time::{YEAR_MS, clock_a_year_ahead, kill_with_clock, restore, start_and_write, start_with_clock};
use oarlock_client::Client;
use oarlock_test_cluster::{Cluster, MemberProcess, PATIENCE, eventually};
use std::time::{Duration, Instant};

async fn save(cluster: &Cluster, name: &str) -> String {
    let path = cluster.directory().join(name).to_string_lossy().into_owned();
    at(&cluster.members[0]).retry(&["snapshot", "save", &path]).await;
    path
}

async fn lineage(member: &MemberProcess) -> String {
    member.lineage().await.expect("it serves")
}

async fn connect(member: &MemberProcess) -> Client {
    Client::connect(vec![member.client_url()]).await.expect("it serves").with_deadline(PATIENCE)
}

async fn pause_ms(member: &MemberProcess) -> u64 {
    connect(member).await.site_status().await.expect("it serves").pause_ms
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_restored_cluster_waits_for_the_holders_in_its_backup() {
    let mut cluster = Cluster::start(1, &[]).await;
    let idle = save(&cluster, "idle").await;
    let session = connect(&cluster.members[0]).await.session().timeout(Duration::from_secs(5)).open().await;
    let session = session.expect("it serves");
    let _hold = session.mutex("job").lock_delay(Duration::from_secs(2)).acquire().await.expect("it is free");
    let held = save(&cluster, "held").await;

    let notes = restore(&mut cluster, &held, "held", &[]);
    assert!(notes.contains("for about 7 s after its start"), "{notes}");
    let started = Instant::now();
    start_and_write(&mut cluster).await;
    at(&cluster.members[0]).text(&["lock", "job", "--wait=40s", "--", "true"]);
    assert!(started.elapsed() >= Duration::from_secs(7));

    let notes = restore(&mut cluster, &held, "hasty", &["--pause=0"]);
    assert!(notes.contains("warning: holders of locks may work for 7 s"), "{notes}");
    restore(&mut cluster, &idle, "idle", &[]);
    start_and_write(&mut cluster).await;
    assert_eq!(pause_ms(&cluster.members[0]).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_forced_member_takes_its_pause_and_timeline_from_the_flags() {
    let mut cluster = Cluster::start(2, &[]).await;
    at(&cluster.members[0]).retry(&["put", "/k", "0"]).await;
    let before = lineage(&cluster.members[0]).await;
    cluster.members.iter_mut().for_each(MemberProcess::kill);

    let flags = ["--force-new-cluster", "--recover-pause=1h", "--recover-above=700"];
    cluster.members[0].options.flags.extend(flags.map(String::from));
    assert!(start_and_write(&mut cluster).await >> 40 > 700);
    let member = &cluster.members[0];
    assert_eq!(lineage(member).await, before);
    assert_eq!(pause_ms(member).await, 3_600_000);

    at(member).text(&["site", "resume"]);
    at(member).text(&["lock", "job", "--try", "--", "true"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_recoveries_keep_the_lineage() {
    let mut cluster = Cluster::start(1, &[]).await;
    let original = lineage(&cluster.members[0]).await;
    let backup = save(&cluster, "saved").await;
    let given = "0123456789abcdef0123456789abcdef";

    let mut found = Vec::new();
    for (token, flags) in
        [("kept", &[][..]), ("given", &["--lineage", given]), ("copy", &["--lineage", "new"])]
    {
        restore(&mut cluster, &backup, token, flags);
        start_and_write(&mut cluster).await;
        found.push(lineage(&cluster.members[0]).await);
    }
    assert_eq!(found[..2], [&original, given]);
    assert!(found[2].len() == 32 && found[2] != original, "{found:?}");

    // The same settings give a new cluster the same id.
    cluster.members[0].kill();
    cluster.members[0].options.data_dir.set_extension("empty");
    start_and_write(&mut cluster).await;
    cluster.wait_risen().await;
    assert_ne!(lineage(&cluster.members[0]).await, original);
}

/// Gives the only member a second voter, and loses it.
async fn lose_the_majority(cluster: &mut Cluster, name: &str) {
    let second = cluster.join(name).await;
    let all_vote = async || cluster.list_members(0).await.iter().all(|member| !member.learner);
    eventually("the new member votes", all_vote).await;
    cluster.members.remove(second).kill();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime"]
async fn tokens_rise_and_stay_short_through_ten_years_of_recoveries() {
    let mut cluster = Cluster::start(1, &[]).await;
    let Some(clock) = clock_a_year_ahead(&cluster) else { return };
    let mut backups = vec![save(&cluster, "backup-0").await];
    let mut disks = Vec::new();
    let mut highest = 0;

    for year in 1..=10 {
        if year % 3 == 2 {
            lose_the_majority(&mut cluster, &format!("n{year}")).await;
            disks.push(cluster.members[0].options.data_dir.clone());
        }
        kill_with_clock(&mut cluster.members[0]);

        // Every third recovery goes back to a disk from before the last restore.
        let options = &mut cluster.members[0].options;
        options.flags.retain(|flag| flag != "--force-new-cluster");
        if year % 3 == 0 {
            options.data_dir = disks.pop().expect("one was kept");
            options.flags.push("--force-new-cluster".to_owned());
        } else {
            restore(&mut cluster, &backups[year as usize / 2], &format!("year-{year}"), &[]);
        }

        clock.set_offset(year * YEAR_MS).expect("written");
        start_with_clock(&mut cluster.members[0], &clock);
        cluster.wait_ready().await;
        let revision = connect(&cluster.members[0]).await.put("/k", "1").await.expect("it serves").revision;
        println!("year {year}: revision {revision}");
        assert!((highest + 1..10_u64.pow(14)).contains(&revision), "{revision} follows {highest}");
        highest = revision;
        backups.push(save(&cluster, &format!("backup-{year}")).await);
    }
    kill_with_clock(&mut cluster.members[0]);
}
