//! Tests that a cluster whose disks are all full starts again, and lets its clients delete keys.

use crate::accidents::assert_answers;
use crate::space::{compacted, put_noise};
use crate::system::{has_mounts, on_disk};
use oarlock_test_cluster::{Cluster, MemberProcess, Oarlock, ServerProcess, eventually};
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Size of each disk. A member reserves half of it.
const DISK_MIB: u32 = 48;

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
        let mut filler = File::create(&self.filler).expect("the disk is mounted");
        let mut zeros = std::io::repeat(0).take(u64::from(DISK_MIB) << 20);
        let error = std::io::copy(&mut zeros, &mut filler).expect_err("the member has files, too");
        assert_eq!(error.kind(), ErrorKind::StorageFull);
        let length = filler.metadata().expect("it is open").len();
        filler.set_len(length - (free_mib << 20)).expect("a file can shrink");
    }
}

/// Starts three members on disks of their own, writes `/k` and `/old`, kills the members, and starts them again when
/// their disks have only `free_mib` left.
async fn restart_on_full_disks(free_mib: u64) -> (Cluster, Vec<LastingDisk>) {
    let mut cluster = Cluster::prepare(3, &[]);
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
        std::fs::remove_file(&disk.filler).expect("it is there");
    }
    oarlock.retry(&put).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces"]
async fn members_without_any_free_space_say_so_and_lose_nothing() {
    if !has_mounts() {
        return;
    }
    let (mut cluster, disks) = restart_on_full_disks(0).await;
    for member in &mut cluster.members {
        assert_eq!(member.wait_exit().await, Some(1), "{}", member.last_words());
        assert!(member.log_since_start().contains("No space left"), "{}", member.last_words());
    }
    for (member, disk) in cluster.members.iter_mut().zip(&disks) {
        std::fs::remove_file(&disk.filler).expect("it is there");
        disk.start(member);
    }
    for member in &cluster.members {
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
