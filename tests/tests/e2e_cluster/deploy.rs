//! Tests `deploy/cluster.sh`, which `make cluster` runs: it starts three members, and restarts running members with a
//! new build.

use oarlock_test_cluster::{Oarlock, binary};
use oarlock_tests::root;
use std::io::Write;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;

/// Client and peer ports of the script's members, without the offset.
const PORTS: [i32; 6] = [2379, 2380, 22379, 22380, 32379, 32380];

/// Members that the script has started in a directory of their own.
struct Nodes {
    directory: tempfile::TempDir,
    shift: i32,
}

impl Nodes {
    fn run(&self, action: &str) -> String {
        let output = Command::new(root().join("deploy/cluster.sh"))
            .arg(action)
            .arg(self.programs())
            .env("OARLOCK_CLUSTER_DIR", self.directory.path())
            .env("OARLOCK_CLUSTER_SHIFT", self.shift.to_string())
            .output()
            .expect("the script can be run");
        let told = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{told}{}", String::from_utf8_lossy(&output.stderr));
        told
    }

    fn programs(&self) -> PathBuf {
        self.directory.path().join("bin")
    }

    fn pids(&self) -> [String; 3] {
        ["n1", "n2", "n3"].map(|name| {
            std::fs::read_to_string(self.directory.path().join(name).with_extension("pid")).expect("it runs")
        })
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.run("stop");
            return;
        }
        for pid in ["n1", "n2", "n3"].map(|name| self.directory.path().join(name).with_extension("pid")) {
            let pid = std::fs::read_to_string(pid).unwrap_or_default();
            let _ = Command::new("kill").args(["-9", pid.trim()]).status();
        }
    }
}

/// Returns an offset for all ports such that all are free.
fn free_shift() -> i32 {
    let is_free =
        |port: i32| u16::try_from(port).is_ok_and(|port| TcpListener::bind(("127.0.0.1", port)).is_ok());
    // Only use ports below the default ones, because the system uses higher ports for outgoing connections.
    let mut shifts = (20..1_300).map(|down| -down);
    shifts.find(|shift| PORTS.iter().all(|port| is_free(port + shift))).expect("loopback has free ports")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_new_build_reaches_the_nodes_that_run() {
    let members = Nodes { directory: tempfile::tempdir().expect("a directory"), shift: free_shift() };
    std::fs::create_dir(members.programs()).expect("the directory is writable");
    let program = members.programs().join("oarlockd");
    std::fs::copy(binary("oarlockd"), &program).expect("it is built");
    members.run("start");
    let first = members.pids();
    let endpoints: Vec<String> = members.run("endpoints").trim().split(',').map(str::to_owned).collect();
    let oarlock = Oarlock::new(&endpoints);
    oarlock.text(&["put", "/kept", "1"]);
    assert!(members.run("start").contains("n1 runs already"));
    assert_eq!(members.pids(), first, "nothing was built since");

    // Appending to a program changes the file but not its behaviour.
    let next = members.programs().join("next");
    std::fs::copy(&program, &next).expect("the directory is writable");
    let mut file = std::fs::File::options().append(true).open(&next).expect("it is there");
    file.write_all(b"new").expect("the directory is writable");
    drop(file);
    std::fs::rename(&next, &program).expect("the old one may run");
    let told = members.run("start");
    assert_eq!(told.matches("is restarted").count(), 3, "{told}");
    assert!(members.pids().iter().zip(&first).all(|(now, before)| now != before), "{told}");
    assert_eq!(oarlock.text(&["get", "/kept"]), "1");
}
