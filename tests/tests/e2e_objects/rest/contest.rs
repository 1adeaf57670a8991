//! Scripts with curl compete with `oarlock lock`, while the cluster's leader is killed.

use oarlock_test_cluster::{Cluster, Oarlock, complete_lines, eventually};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command};

const CURL_SCRIPTS: usize = 20;
const NATIVE_SCRIPTS: usize = 3;
const KILLS: usize = 3;

/// Work under the lock, with the holder's name as `$1`. The directory `held` exists while somebody works.
const WORK: &str = r#"
    mkdir held || { echo "$1" >>overlaps; exit 1; }
    echo "$OARLOCK_TOKEN $1" >>grants
    sleep 0.02
    rmdir held"#;

/// No lock expires during the test. So a grant that its script never learns of stops all others, and fails the test.
const WITH_CURL: &str = r#"
    call() { curl -fs --noproxy '*' --retry 120 --retry-delay 1 --retry-all-errors "$@"; }
    while [ ! -e stop ]; do
        round=$((round + 1))
        token=$(call -X POST -H "Idempotency-Key: script $1 in round $round" "$URL?ttl=1h&wait=1h") || exit
        OARLOCK_TOKEN=${token%%-*} sh work "$1" || exit
        call -X DELETE "$URL?token=$token" >/dev/null || exit
    done"#;

const WITH_OARLOCK: &str = r#"
    while [ ! -e stop ]; do "$OARLOCK" lock --ttl 1h --timeout 2m contest -- sh work "$1" 2>>messages || exit; done"#;

/// A shell in a process group of its own, which is killed if the test fails.
struct ContestScript(Child);

impl Drop for ContestScript {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            let _ = Command::new("sh").args(["-c", &format!("kill -KILL -{}", self.0.id())]).status();
            let _ = self.0.wait();
        }
    }
}

fn start_script(cluster: &Cluster, directory: &Path, number: usize) -> ContestScript {
    let oarlock = Oarlock::new(&cluster.endpoints()).command(&[]);
    let mut shell = Command::new("sh");
    for (name, value) in oarlock.get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    shell.env("OARLOCK", oarlock.get_program());
    shell.env("URL", format!("{}/v1/locks/contest", cluster.members[number % 3].client_url()));

    let script = if number < CURL_SCRIPTS { WITH_CURL } else { WITH_OARLOCK };
    shell.args(["-c", script, "sh", &number.to_string()]).current_dir(directory).process_group(0);
    ContestScript(shell.spawn().expect("there is a shell"))
}

/// Returns the fencing token and the script of each grant, in the order of the work.
fn grants(directory: &Path) -> Vec<(u64, usize)> {
    let overlaps = complete_lines(&directory.join("overlaps"));
    assert!(overlaps.is_empty(), "these scripts found another holder: {overlaps}");
    let parse = |line: &str| {
        let (token, script) = line.split_once(' ')?;
        Some((token.parse().ok()?, script.parse().ok()?))
    };
    complete_lines(&directory.join("grants")).lines().map(|line| parse(line).expect(line)).collect()
}

async fn wait_until_each_had_a_turn(directory: &Path, scripts: &mut [ContestScript]) {
    let before = grants(directory).len();
    eventually("each script has held the lock", async || {
        let holders: BTreeSet<usize> =
            grants(directory)[before..].iter().map(|(_, script)| *script).collect();
        for (number, script) in scripts.iter_mut().enumerate() {
            let ended = script.0.try_wait().expect("it is a child");
            assert_eq!(ended, None, "script {number}: {}", complete_lines(&directory.join("messages")));
        }
        holders.len() == scripts.len()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn twenty_scripts_and_the_command_line_never_hold_the_lock_together() {
    let mut cluster = Cluster::start(3, &[]).await;
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let directory = scratch.path();
    for (name, text) in [("work", WORK), ("grants", ""), ("overlaps", "")] {
        fs::write(directory.join(name), text).expect("it is writable");
    }
    let numbers = 0..CURL_SCRIPTS + NATIVE_SCRIPTS;
    let mut scripts: Vec<_> = numbers.map(|number| start_script(&cluster, directory, number)).collect();

    for _ in 0..KILLS {
        wait_until_each_had_a_turn(directory, &mut scripts).await;
        let leader = cluster.leader().await;
        cluster.members[leader].kill();
        cluster.leader().await;
        cluster.members[leader].start();
        cluster.wait_ready().await;
    }
    wait_until_each_had_a_turn(directory, &mut scripts).await;

    fs::write(directory.join("stop"), "").expect("it is writable");
    for script in &mut scripts {
        eventually("the script ends", async || script.0.try_wait().expect("it is a child").is_some()).await;
        assert!(script.0.wait().expect("it has ended").success());
    }
    let grants = grants(directory);
    assert!(grants.is_sorted_by(|earlier, later| earlier.0 < later.0), "{grants:?}");
}
