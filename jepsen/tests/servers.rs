//! Tests of a real member on a disk that loses power, and with a clock that jumps. Needs `oarlockd` and `oarlock`
//! beside this program, as `make test` builds them.

use oarlock_faults::clock::{self, Clock};
use oarlock_faults::disk::{self, Durable, MountedDisk, Survival};
use oarlock_faults::net::{self, PrivateNamespaces, enter_private};
use oarlock_jepsen::cluster::{
    LOGGED_AT_FINAL_STOP, LOGGED_AT_PANIC, LOGGED_AT_REBUILD, LOGGED_AT_REFUSED_START,
};
use oarlock_test_cluster::{Cluster, MemberProcess, Oarlock, binary, eventually_blocking};
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};

/// A cluster of one member. It is started from the test's own thread, because only this thread is in the test's
/// namespaces.
struct Server {
    cluster: Cluster,
    runtime: Runtime,
}

impl Server {
    fn start(data: &Path, clock: Option<&Clock>) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime of one thread");
        let mut cluster = Cluster::prepare(1, &[]);
        cluster.members[0].options.data_dir = data.to_owned();
        cluster.members[0].start_with(|mut command| {
            clock.iter().for_each(|clock| clock.give(&mut command));
            command
        });
        runtime.block_on(cluster.wait_ready());
        Self { cluster, runtime }
    }

    fn member(&mut self) -> &mut MemberProcess {
        &mut self.cluster.members[0]
    }

    fn oarlock(&self) -> Oarlock {
        Oarlock::new(&self.cluster.endpoints())
    }

    /// Kills the member, calls `meanwhile`, and starts the member again.
    fn restart(&mut self, meanwhile: impl FnOnce()) {
        self.member().kill();
        meanwhile();
        self.member().start();
        self.runtime.block_on(self.cluster.wait_ready());
    }

    /// Stops the member as an operator does, and returns its log.
    fn stop(mut self) -> String {
        let process = self.member().pid().expect("it runs");
        let has_stopped = self.runtime.block_on(self.cluster.members[0].stop());
        assert!(has_stopped, "{}", self.member().last_words());
        Clock::forget(process);
        self.member().log()
    }
}

/// Runs a test with a directory in new private namespaces. Skips the test if the machine does not allow namespaces, or
/// if `probed` says that the other `requirement` is not met.
fn in_private(
    requirement: &str,
    probed: Result<(), net::MissingRequirement>,
    test: impl FnOnce(PrivateNamespaces, &Path) + Send + 'static,
) {
    if let Err(lacking) = net::probe().and_then(|()| net::probe_for_thread()) {
        return oarlock_skip::skip("namespaces", lacking);
    }
    if let Err(lacking) = probed {
        return oarlock_skip::skip(requirement, lacking);
    }
    let ran = std::thread::spawn(move || {
        let private = enter_private().unwrap();
        // Use a real disk. The default directory for temporary files may be in memory.
        let programs = binary("oarlockd").with_file_name("");
        let dir = tempfile::tempdir_in(programs).unwrap();
        test(private, dir.path());
    });
    if let Err(panic) = ran.join() {
        std::panic::resume_unwind(panic);
    }
}

#[test]
fn the_server_has_the_messages_that_checks_look_for() {
    for message in [LOGGED_AT_FINAL_STOP, LOGGED_AT_PANIC, LOGGED_AT_REBUILD, LOGGED_AT_REFUSED_START] {
        let found = Command::new("grep").args(["-qF", message]).arg(binary("oarlockd")).status().unwrap();
        assert!(found.success(), "oarlockd no longer logs {message:?}; update src/cluster/log_messages.rs");
    }
}

#[test]
#[ignore = "needs FUSE"]
fn a_server_keeps_what_it_acknowledged() {
    in_private("fuse", disk::probe(), |private, dir| {
        let disk = MountedDisk::mount(private, &dir.join("store"), &dir.join("disk"), Durable::NamesApart, 1)
            .unwrap();
        let mut chance = StdRng::seed_from_u64(9);
        let mut server = Server::start(&disk.path().join("data"), None);
        let mut acknowledged = Vec::new();
        for round in 0..8 {
            let (oarlock, (asked, done)) = (server.oarlock(), std::sync::mpsc::sync_channel(1000));
            let writer = std::thread::spawn(move || {
                for number in 0.. {
                    let key = format!("k{round}-{number}");
                    let put = oarlock.run(&["put", &key, "v", "--timeout", "2s"]);
                    if asked.send((put.code == 0).then_some(key)).is_err() {
                        return;
                    }
                }
            });

            // On a busy machine, the round lasts until it has something to lose.
            let begun = Instant::now();
            let count_min = acknowledged.len() + 3;
            eventually_blocking("the member takes writes", || {
                acknowledged.extend(done.try_iter().flatten());
                begun.elapsed() >= Duration::from_millis(1500) && acknowledged.len() >= count_min
            });

            let survival = [
                Survival::Nothing,
                Survival::Prefix { piece: 512 },
                Survival::Pieces { piece: 512, probability: 0.5 },
                Survival::Pieces { piece: 4096, probability: 0.5 },
            ][round % 4];
            server.restart(|| println!("{:?}", disk.cut_power(survival, &mut chance).unwrap()));
            acknowledged.extend(done.try_iter().flatten());
            drop(done);
            writer.join().unwrap();
        }
        for key in &acknowledged {
            assert_eq!(server.oarlock().run(&["get", key]).code, 0, "{key} was acknowledged and is lost");
        }
        println!("{} acknowledged, none lost; {:?}", acknowledged.len(), disk.counts());
        server.member().kill(); // otherwise, its open files would keep the disk mounted
    });
}

#[test]
#[ignore = "needs libfaketime"]
fn a_server_lives_on_when_its_clock_jumps() {
    in_private("libfaketime", clock::probe(), |_, dir| {
        let clock = Clock::wall(&dir.join("clock")).unwrap();
        let server = Server::start(&dir.join("data"), Some(&clock));
        let oarlock = server.oarlock();
        for (at, offset) in [0, 7_200_000, -86_400_000, 0].into_iter().enumerate() {
            clock.set_offset(offset).unwrap();
            oarlock.text(&["put", &at.to_string(), "v"]);
        }
        let strobe = clock.strobe(200_000, Duration::from_millis(50)).unwrap();
        for at in 0..20 {
            oarlock.text(&["put", &at.to_string(), "w"]);
        }
        let is_right = || std::fs::read_to_string(dir.join("clock")).unwrap().trim() == "+0.000";
        eventually_blocking("the clock jumps back", is_right);
        assert!(strobe.stop().unwrap() > 1);
        clock.set_offset(7_200_000).unwrap();
        let log = server.stop();
        // The times in the log must show that the member was stopped two hours after its start.
        let hour = |line: &str| line.get(11..13).and_then(|text| text.parse::<i32>().ok());
        let hours: Vec<i32> = log.lines().filter_map(hour).collect();
        let (first, last) = (hours.first().unwrap(), hours.last().unwrap());
        assert!([2, 3].contains(&(last - first).rem_euclid(24)), "{log}");
    });
}
