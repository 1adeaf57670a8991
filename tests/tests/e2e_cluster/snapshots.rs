//! Tests snapshots that `oarlock` saves: the file is complete or absent, readable only by its owner, and no temporary
//! files remain.

use oarlock_test_cluster::{Cluster, CommandOutput, Oarlock, eventually};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Child;

fn names(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).expect("listed");
    let mut names: Vec<String> =
        entries.map(|entry| entry.expect("read").file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

fn start(oarlock: &Oarlock, directory: &Path, name: &str) -> Child {
    let path = directory.join(name).to_string_lossy().into_owned();
    oarlock.start(&mut oarlock.command(&["snapshot", "save", &path]))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn saves_at_the_same_time_do_not_meet() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let value = "v".repeat(100_000);
    for number in 0..100 {
        let put = oarlock.run_with(&["put", &format!("/k/{number}"), "-"], &value);
        assert_eq!(put.code, 0, "{put:?}");
    }
    let place = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(place.path().join("db.partial"), "somebody's").expect("written");
    let days = ["db.monday", "db.tuesday", "db.wednesday"];
    let saves = days.map(|name| start(&oarlock, place.path(), name));
    let rivals = [(); 3].map(|()| start(&oarlock, place.path(), "db"));
    for save in saves {
        let saved = CommandOutput::from(save.wait_with_output().expect("it ends"));
        assert_eq!(saved.code, 0, "{saved:?}");
    }
    let rivals = rivals.map(|save| CommandOutput::from(save.wait_with_output().expect("it ends")));
    let (won, lost): (Vec<_>, Vec<_>) = rivals.iter().partition(|save| save.code == 0);
    assert!(won.len() == 1 && lost.iter().all(|save| save.err.contains("exists already")), "{rivals:?}");
    assert_eq!(names(place.path()), ["db", "db.monday", "db.partial", "db.tuesday", "db.wednesday"]);
    assert_eq!(std::fs::read(place.path().join("db.partial")).expect("there"), b"somebody's");
    for name in days.into_iter().chain(["db"]) {
        let file = place.path().join(name);
        let mode = std::fs::metadata(&file).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
        assert!(oarlock.text(&["snapshot", "check", &file.to_string_lossy()]).contains(": OK"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_save_that_comes_to_nothing_leaves_nothing() {
    let mut cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let place = tempfile::tempdir().expect("a temporary directory");
    cluster.members[0].pause();
    let path = place.path().join("db").to_string_lossy().into_owned();
    let save = oarlock.start(&mut oarlock.command(&["--timeout=1h", "snapshot", "save", &path]));
    eventually("the save begins", async || !names(place.path()).is_empty()).await;
    assert_ne!(names(place.path()), ["db"]);
    interrupt(&save);
    let interrupted = CommandOutput::from(save.wait_with_output().expect("it ends"));
    assert!(interrupted.code == 1 && interrupted.err.contains("interrupted"), "{interrupted:?}");
    assert!(names(place.path()).is_empty());
    cluster.members[0].kill();
    assert!(oarlock.fails(6, &["--timeout", "1s", "snapshot", "save", &path]).contains("cannot connect"));
    assert!(names(place.path()).is_empty());
}

#[expect(unsafe_code, reason = "kill(2) has no safe wrapper in the standard library")]
fn interrupt(child: &Child) {
    // SAFETY: kill takes two integers; the process is our own child and not yet reaped.
    unsafe { libc::kill(child.id() as libc::pid_t, libc::SIGINT) };
}
