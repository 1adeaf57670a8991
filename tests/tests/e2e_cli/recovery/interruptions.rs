//! Interrupts each shipped runbook at each step, repairs by hand, and runs it again in the next disaster. Whenever it
//! says "done", an order must succeed at the first attempt.

use super::game_day::{GameDay, runbook_command};
use oarlock_tests::root;
use std::collections::BTreeSet;
use std::fs;

/// Shell function that starts a new run, and kills the runner at its first word about a step.
const INTERRUPT: &str = r#"interrupt() { # FILE STEP
  local line pid is_killed=
  exec 7< <(exec oarlock runbook run $1 --again --ttl 5s 2>&1)
  pid=$!
  while IFS= read -r line <&7; do
    echo "$line"
    if [[ $line == "step $2 of"* && -z $is_killed ]]; then is_killed=1; kill -KILL $pid || true; fi
  done
  [ -n "$is_killed" ]
}"#;

/// Shell function for `GameDay::postgres` with which an operator lets a site lead and serve, and the other one follow,
/// from wherever a run has stopped. It uses no runbook, so the record of the run stays as it is.
const REPAIR: &str = r#"repair() { # SITE
  local home=$1 other=$(other_site $1) site
  for site in a b; do ./game-day restart $site; done
  until oarlock site status | grep "^ *$home  *leads"; do
    oarlock site switchover $home || oarlock site return $home || sleep 0.5
  done
  oarlock atomic confirm-cluster --yes --config agent-$home.toml || true

  # A promotion that has begun may end by itself, and then unfence-postgres refuses.
  if ! ./unfence-postgres $home; then
    ./fence-postgres $home; ./promote-postgres $other; ./rewind-postgres $home
    ./fence-postgres $other --lossless; ./promote-postgres $home --lossless
  fi
  ./rewind-postgres $other
  until oarlock name point orders $other --dry-run -o json | grep '"healthy": *1'; do sleep 0.2; done
  until oarlock name point orders $home && ./check-shop $home; do sleep 0.2; done
}"#;

/// A shipped runbook, and the situation that it is for.
struct Situation {
    runbook: &'static str,
    /// The site that leads and serves before the disaster.
    home: &'static str,
    disaster: &'static str,
    /// The member that the operator uses.
    endpoint: &'static str,
    /// Command that completes a failover whose runner was killed, before the lost site starts again.
    completion: &'static str,
}

const AT_A: &str = "127.0.1.1:2379";
const AT_B: &str = "127.0.1.2:2379";
const PLANNED: Situation =
    Situation { runbook: "switchover", home: "a", disaster: "true", endpoint: AT_B, completion: "true" };
const SITUATIONS: [Situation; 6] = [
    PLANNED,
    Situation { runbook: "hand-back", home: "b", ..PLANNED },
    Situation { runbook: "database-failover", disaster: "./game-day crash a", ..PLANNED },
    Situation { runbook: "standby-lost", disaster: "./game-day kill b", endpoint: AT_A, ..PLANNED },
    Situation {
        runbook: "failover",
        disaster: "./game-day kill a",
        completion: "until oarlock put /led yes --timeout 2s; do oarlock site failover b || true; done",
        ..PLANNED
    },
    Situation {
        runbook: "failover-to-a",
        home: "b",
        disaster: "./game-day kill b",
        endpoint: AT_A,
        completion: "until oarlock put /led yes --timeout 2s; do oarlock site failover a || true; done",
    },
];

fn interrupt_at_each_step(runbook: &str) {
    let situation = SITUATIONS.iter().find(|situation| situation.runbook == runbook).expect("it is listed");
    let Situation { home, disaster, endpoint, completion, .. } = situation;
    let Some(mut day) = GameDay::start_light_at(home) else { return };
    day.run(&format!("{INTERRUPT}; export OARLOCK_ENDPOINTS={endpoint}"));
    let repair = format!("{REPAIR}; {completion}; repair {home}");
    let steps = day.run(&format!("grep -cFx '[[step]]' {runbook}.toml"));
    let steps: usize = steps.trim().parse().expect("a number");

    day.run(disaster);
    for step in 1..=steps {
        day.run(&format!("interrupt {runbook}.toml {step}"));
        day.postgres(&repair);
        day.run(disaster);

        let printed = day.run(&format!("{} || true", runbook_command(runbook)));
        let is_done = printed.lines().any(|line| line.starts_with("run ") && line.contains(" is done"));
        println!("{runbook}, interrupted at step {step}: {}", if is_done { "done" } else { "not done" });
        if is_done {
            day.run(&format!("./game-day order item{step}"));
            day.postgres(&repair);
            day.run(disaster);
        } else {
            // The disaster is still there, and the next round follows the advice.
            assert!(printed.contains("--again"), "{printed}");
        }
    }

    day.runbook(runbook);
    day.run("./game-day order last");
    assert!(!day.has_had_two_primaries());
}

#[test]
fn each_shipped_runbook_is_interrupted_here_and_has_a_row_in_the_manual() {
    let files = fs::read_dir(root().join("deploy/failover")).expect("it is in the checkout");
    let paths = files.map(|file| file.expect("it can be read").path());
    let shipped: BTreeSet<String> = paths
        .filter(|path| fs::read_to_string(path).is_ok_and(|text| text.contains("[[step]]")))
        .map(|path| path.file_stem().expect("it has a name").to_string_lossy().into_owned())
        .collect();
    assert_eq!(shipped, SITUATIONS.iter().map(|situation| situation.runbook.to_owned()).collect());

    let manual = fs::read_to_string(root().join("deploy/failover/README.md")).expect("it is in the checkout");
    for runbook in shipped {
        assert!(manual.contains(&format!("| `{runbook}.toml`")), "{runbook} has no row");
        let call = format!("interrupt_at_each_step({runbook:?})");
        assert!(include_str!("interruptions.rs").contains(&call), "{runbook} has no test");
    }
}

#[test]
#[ignore = "takes five minutes: make recovery"]
fn switchover_says_done_only_if_an_order_succeeds() {
    interrupt_at_each_step("switchover");
}

#[test]
#[ignore = "takes ten minutes: make recovery"]
fn hand_back_says_done_only_if_an_order_succeeds() {
    interrupt_at_each_step("hand-back");
}

#[test]
#[ignore = "takes five minutes: make recovery"]
fn database_failover_says_done_only_if_an_order_succeeds() {
    interrupt_at_each_step("database-failover");
}

#[test]
#[ignore = "takes two minutes: make recovery"]
fn standby_lost_says_done_only_if_an_order_succeeds() {
    interrupt_at_each_step("standby-lost");
}

#[test]
#[ignore = "takes ten minutes: make recovery"]
fn failover_says_done_only_if_an_order_succeeds() {
    interrupt_at_each_step("failover");
}

#[test]
#[ignore = "takes ten minutes: make recovery"]
fn failover_to_a_says_done_only_if_an_order_succeeds() {
    interrupt_at_each_step("failover-to-a");
}
