//! Tests members whose disks another program fills, while they run and before they start.
//!
//! `OARLOCK_FULL_DISK_SECONDS=300` keeps the disks full under a held lock for five minutes.

use crate::accidents::assert_answers;
use crate::space::{compacted, put_noise};
use crate::system::{has_mounts, on_disk};
use oarlock_client::Client;
use oarlock_proto::v1::{SnapshotRequest, maintenance_client::MaintenanceClient};
use oarlock_test_cluster::{
    Cluster, DEFAULT_ELECTIONS, MemberProcess, Oarlock, ServerProcess, eventually, stays_pending,
};
use oarlock_tests::put;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Size of each disk. A member reserves half of it.
const DISK_MIB: u32 = 48;
/// Line in the log of a member whose flush has found no space.
const FLUSH_POSTPONED: &str = "the state is written later";

/// A small disk below a member's data directory, which outlasts the member's process.
struct LastingDisk {
    /// Idle process in whose namespaces the disk is mounted.
    holder: ServerProcess,
    /// Path of the file that fills the disk, as seen from outside of the namespaces.
    filler: PathBuf,
}

impl LastingDisk {
    /// Mounts a disk, and moves the data directory of a new member there.
    async fn mount(member: &mut MemberProcess) -> Self {
        let mount_point = member.options.data_dir.clone();
        std::fs::create_dir(&mount_point).expect("it is new");
        member.options.data_dir.push("data");
        let mut holder = ServerProcess::new(mount_point.with_extension("mount"));
        let command = on_disk(DISK_MIB, &mount_point, Command::new("sleep").arg("3600"));
        holder.start(command, |mut command| command.spawn()).expect("unshare runs");
        let process = format!("/proc/{}", holder.id().expect("it runs"));
        let program = || std::fs::read_to_string(format!("{process}/comm")).unwrap_or_default();
        eventually("the disk is mounted", async || program() == "sleep\n").await;
        Self { holder, filler: format!("{process}/root{}/filler", mount_point.display()).into() }
    }

    fn start(&self, member: &mut MemberProcess) {
        let holder = self.holder.id().expect("it runs").to_string();
        let log = File::options().create(true).append(true).open(member.log_path()).expect("a log");
        member.start_with(|command| {
            let mut within = Command::new("nsenter");
            within.args(["--target", &holder, "--user", "--mount", "--preserve-credentials"]);
            within.arg(command.get_program()).args(command.get_args());
            within.stdin(Stdio::null()).stdout(log.try_clone().expect("a second descriptor")).stderr(log);
            within
        });
    }

    /// Takes all space but `free_mib`, as another program would.
    fn fill(&self, free_mib: u64) {
        self.leave_bytes(free_mib << 20);
    }

    fn leave_bytes(&self, free_bytes: u64) {
        let filler = File::options().create(true).append(true).open(&self.filler);
        let mut filler = filler.expect("the disk is mounted");
        let zeros = vec![0; 1 << 20];
        let filled = (0..DISK_MIB).try_for_each(|_| filler.write_all(&zeros));
        let error = filled.expect_err("the member has files, too");
        assert_eq!(error.kind(), ErrorKind::StorageFull);
        let length = filler.metadata().expect("it is open").len();
        filler.set_len(length - free_bytes).expect("a file can shrink");
    }

    /// Takes all space, and what the member frees, until the member has logged this text.
    async fn fill_until(&self, member: &MemberProcess, text: &str) {
        eventually(text, async || {
            assert!(!member.has_exited(), "{}", member.last_words());
            self.fill(0);
            member.log_since_start().contains(text)
        })
        .await;
    }

    fn free(&self) {
        std::fs::remove_file(&self.filler).expect("it is there");
    }
}

/// Starts three members on disks of their own, and writes `/k` and `/old`.
async fn start_on_disks(flags: &[&str]) -> (Cluster, Vec<LastingDisk>) {
    let mut cluster = Cluster::prepare(3, flags);
    let mut disks = Vec::new();
    for member in &mut cluster.members {
        let disk = LastingDisk::mount(member).await;
        disk.start(member);
        disks.push(disk);
    }
    cluster.wait_risen().await;
    for key in ["/k", "/old"] {
        Oarlock::new(&cluster.endpoints()).retry(&["put", key, "kept"]).await;
    }
    (cluster, disks)
}

async fn wait_for_refusal(member: &MemberProcess) {
    let is_no_space = |status: tonic::Status| status.message().contains("disk has 0 MiB left");
    eventually("puts are refused", async || {
        assert!(!member.has_exited(), "{}", member.last_words());
        put(member, "/new", b"1", 0).await.is_err_and(is_no_space)
    })
    .await;
}

/// Checks that all members accept writes without a restart, and that a crash then loses nothing.
async fn assert_recovers(cluster: &mut Cluster, disks: &[LastingDisk]) {
    for member in &cluster.members {
        assert!(!member.has_exited(), "{}", member.last_words());
        eventually("writes resume", async || put(member, "/k", b"resumed", 0).await.is_ok()).await;
    }
    cluster.wait_equal_digests().await;

    cluster.members.iter_mut().for_each(MemberProcess::kill);
    for (member, disk) in cluster.members.iter_mut().zip(disks) {
        disk.start(member);
    }
    for member in &cluster.members {
        assert_answers(member, "resumed").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces"]
async fn locks_outlast_disks_that_another_program_fills() {
    if !has_mounts() {
        return;
    }
    let (mut cluster, disks) = start_on_disks(&[DEFAULT_ELECTIONS]).await;
    let client = Client::connect(cluster.endpoints()).await.expect("they serve");
    let holder = client.session().open().await.expect("they serve");
    let hold = holder.mutex("held").acquire().await.expect("it is free");

    disks.iter().for_each(|disk| disk.fill(0));
    client.delete("/old").await.expect("the log has room");
    for (member, disk) in cluster.members.iter().zip(&disks) {
        disk.fill_until(member, FLUSH_POSTPONED).await;
        wait_for_refusal(member).await;
    }
    let mut maintenance = MaintenanceClient::new(cluster.members[0].channel().await.expect("it serves"));
    let refused = maintenance.snapshot(SnapshotRequest {}).await.expect_err("a backup needs a flush");
    assert_eq!(refused.code(), tonic::Code::ResourceExhausted, "{refused:?}");
    let refused = Oarlock::new(&cluster.endpoints()).run(&["snapshot", "save", "-"]).err;
    assert_eq!(refused.matches("a backup needs free space").count(), 3, "{refused}");

    let seconds =
        std::env::var("OARLOCK_FULL_DISK_SECONDS").map_or(0, |text| text.parse().expect("a number"));
    // Not a timeout: it is the least time for which the disks stay full.
    let end = Instant::now() + Duration::from_secs(seconds);
    loop {
        for (member, disk) in cluster.members.iter().zip(&disks) {
            disk.fill(0);
            wait_for_refusal(member).await;
            assert_answers(member, "kept").await;
        }
        let session = client.session().open().await.expect("sessions go on");
        session.mutex("other").acquire().await.expect("locks go on").release().await.expect("it was held");
        session.close().await.expect("sessions go on");

        let left = end.saturating_duration_since(Instant::now());
        let pause = left.min(Duration::from_secs(1));
        assert!(stays_pending(pause, hold.lost()).await, "the lock was lost {left:?} before the end");
        if left.is_zero() {
            break;
        }
    }

    disks.iter().for_each(LastingDisk::free);
    for member in &cluster.members {
        member.wait_for_log("the disk has space again").await;
    }
    hold.token().expect("it is still held");
    hold.release().await.expect("it is still held");
    assert_recovers(&mut cluster, &disks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces"]
async fn a_backup_names_the_disk_wherever_it_runs_out_of_space() {
    if !has_mounts() {
        return;
    }
    let (cluster, disks) = start_on_disks(&[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints()[..1]);
    let directory = tempfile::tempdir().expect("a directory");
    let mut refusals = 0;
    for free_kib in (8..160).step_by(8) {
        disks[0].leave_bytes(free_kib << 10);
        let file = directory.path().join(free_kib.to_string());
        let saved = oarlock.run(&["snapshot", "save", &file.to_string_lossy()]);
        assert!(saved.code == 0 || saved.err.contains("n1's disk is full"), "{free_kib} KiB: {saved:?}");
        refusals += usize::from(saved.code != 0);
    }
    assert!(refusals > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces"]
async fn one_full_disk_fails_neither_writes_nor_backups() {
    if !has_mounts() {
        return;
    }
    let (cluster, disks) = start_on_disks(&[DEFAULT_ELECTIONS]).await;
    let full = &cluster.members[0];
    disks[0].fill_until(full, FLUSH_POSTPONED).await;
    Oarlock::new(&cluster.endpoints()[..1]).json(&["put", "/new", "1"]);

    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("backup");
    disks[0].fill(0);
    let saved = Oarlock::new(&cluster.endpoints()).run(&["snapshot", "save", &file.to_string_lossy()]);
    assert!(file.exists() && saved.err.contains("a backup needs free space"), "{}", saved.err);

    // This client begins at the full member, and discovers the others.
    let client = Client::connect(&cluster.endpoints()[..1]).await.expect("it serves");
    assert!(client.snapshot().await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces"]
async fn a_leader_whose_log_runs_out_of_room_hands_over_and_catches_up() {
    if !has_mounts() {
        return;
    }
    let flags = [DEFAULT_ELECTIONS, "--log-segment-bytes=1MiB", "--snapshot-count=10"];
    let (mut cluster, disks) = start_on_disks(&flags).await;
    let full = cluster.leader().await;

    // The others write until they have truncated the entries that the full member lacks.
    let other = &cluster.members[(full + 1) % 3];
    for _ in 0..60 {
        disks[full].fill(0);
        eventually("the others accept writes", async || put_noise(other, 0).await.is_ok()).await;
    }
    assert_ne!(cluster.leader().await, full);
    wait_for_refusal(&cluster.members[full]).await;

    disks[full].fill_until(&cluster.members[full], "snapshot not received").await;
    disks[full].free();
    assert_recovers(&mut cluster, &disks).await;
}

/// Kills the members of such a cluster, and starts them again when their disks have only `free_mib` left.
async fn restart_on_full_disks(free_mib: u64) -> (Cluster, Vec<LastingDisk>) {
    let (mut cluster, disks) = start_on_disks(&[]).await;
    cluster.members.iter_mut().for_each(MemberProcess::kill);
    for (member, disk) in cluster.members.iter_mut().zip(&disks) {
        disk.fill(free_mib);
        disk.start(member);
    }
    (cluster, disks)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces"]
async fn members_that_start_below_their_reserve_refuse_puts_and_accept_deletes() {
    if !has_mounts() {
        return;
    }
    let (cluster, disks) = restart_on_full_disks(12).await;
    cluster.wait_ready().await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let put = ["--timeout", "2s", "put", "/new", "1"];
    eventually("puts are refused", async || oarlock.run(&put).err.contains("--reserve-disk-bytes")).await;
    assert_eq!(oarlock.json(&["--timeout", "60s", "delete", "/old"])["deleted"], 1);
    oarlock.retry(&["compact"]).await;
    oarlock.fails(3, &["--timeout", "60s", "get", "/old"]);
    cluster.wait_equal_digests().await;
    for (member, disk) in cluster.members.iter().zip(&disks) {
        assert_answers(member, "kept").await;
        disk.free();
    }
    oarlock.retry(&put).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces"]
async fn members_that_start_without_any_free_space_wait_for_it() {
    if !has_mounts() {
        return;
    }
    let (mut cluster, disks) = restart_on_full_disks(0).await;
    for (member, disk) in cluster.members.iter().zip(&disks) {
        disk.fill_until(member, "the start waits for space").await;
    }
    assert!(cluster.members[2].stop().await, "a signal ends the wait");

    disks.iter().for_each(LastingDisk::free);
    for member in &cluster.members[..2] {
        assert_answers(member, "kept").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make bounds"]
async fn a_retention_that_does_not_fit_the_disk_is_shortened() {
    if !has_mounts() {
        return;
    }
    let mut cluster = Cluster::prepare(1, &["--auto-compaction-retention=24h", "--log-segment-bytes=1MiB"]);
    let disk = LastingDisk::mount(&mut cluster.members[0]).await;
    disk.start(&mut cluster.members[0]);
    cluster.wait_risen().await;

    let member = &cluster.members[0];
    for _ in 0..260 {
        eventually("there is room", async || put_noise(member, 0).await.is_ok()).await;
    }
    let revision = compacted(member).await;
    assert!((1..160).contains(&revision), "compacted up to {revision}");
}
