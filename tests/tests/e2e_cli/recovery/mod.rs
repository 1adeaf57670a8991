//! Whole recoveries with the example in `deploy/failover`: two sites, and two PostgreSQL databases with a streaming
//! replica each. These tests take minutes; `make recovery` runs them.

mod disasters;
mod game_day;
mod interruptions;
mod postgres;

use game_day::{GameDay, ReplicationCut, runbook_command};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const SITE_A: &str = "https://127.0.1.101:2379,https://127.0.1.102:2379,https://127.0.1.103:2379";
const SITE_B: &str = "https://127.0.1.201:2379,https://127.0.1.202:2379,https://127.0.1.203:2379";
/// Time from the loss of a site to the first order at the other one.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(60);

/// Shell function that runs a runbook, and kills the runner whenever it reports the start or the end of a step for the
/// first time. Each new runner uses the next endpoint, and has a state file of its own, as on another machine.
const RUN_WITH_KILLS: &str = r#"run_with_kills() {
  local file=$1 endpoints=("${@:2}") runner=0 line event pid is_killed=1 seen=
  while [ -n "$is_killed" ]; do
    is_killed= runner=$((runner + 1))
    exec 7< <(exec oarlock runbook run $file --ttl 5s --state-file state-$runner -e ${endpoints[runner % ${#endpoints[@]}]} 2>&1)
    pid=$!
    while IFS= read -r line <&7; do
      echo "$line"
      case $line in step*': started'*) event="${line%% of*} starts;" ;; step*) event="${line%% of*} ends;" ;; *) continue ;; esac
      if [[ $seen != *"$event"* && -z $is_killed ]]; then seen+=$event is_killed=1; kill -KILL $pid; echo killed; fi
    done
  done
}"#;

impl GameDay {
    /// Places two orders, and lets the replica of `storage` miss the second one and at least two seconds.
    fn let_replicas_diverge(&mut self) -> ReplicationCut {
        self.order("apples");
        self.expect_items("b", "apples");
        let cut = self.cut(&["storage"]);
        self.order("bread");
        self.expect_items("a", "apples bread");
        self.run("sleep 4");
        assert_eq!(self.run("./game-day show b"), "orders: apples bread\nreservations: apples\n");
        cut
    }

    /// Runs a runbook with a kill at each step boundary, and checks that no step was begun after its end.
    fn run_with_kills(&mut self, name: &str, endpoints: &[&str]) {
        self.run(RUN_WITH_KILLS);
        let printed = self.run(&format!("run_with_kills {name}.toml {}", endpoints.join(" ")));
        let record = self.record(name);
        assert_eq!((&record["state"], &record["number"]), (&"done".into(), &1.into()), "{printed}");
        let mut ended = BTreeSet::new();
        for (step, event) in
            printed.lines().filter(|line| line.starts_with("step ")).filter_map(|line| line.split_once(": "))
        {
            assert!(!(event.starts_with("started") && ended.contains(step)), "{step} runs twice:\n{printed}");
            if !event.starts_with("started") {
                ended.insert(step);
            }
        }
        let (kills, steps) =
            (printed.matches("killed\n").count(), record["steps"].as_array().expect("a list").len());
        assert!(kills > steps, "{printed}");
        println!("{name}: {steps} steps, {kills} kills");
    }
}

#[test]
#[ignore = "takes a minute: make recovery"]
fn one_command_recovers_within_a_minute() {
    let Some(mut day) = GameDay::start() else { return };
    let cut = day.let_replicas_diverge();
    let killed = Instant::now();
    day.run("./game-day kill a");
    let truth = cut.loss(killed);
    day.run("(until ./game-day order cheese; do sleep 0.2; done >customer) &");
    day.run("(until grep -qs 503 customer; do sleep 0.05; done; oarlock site status >status-at-503) &");
    println!("{}", day.run(&runbook_command("failover")));
    day.run("until grep -q taken customer; do sleep 0.05; done");
    let recovery_time = killed.elapsed();
    println!("from the kill to the first order at the other site: {recovery_time:.1?}");

    // Customers are never sent to the dead site's maintenance page.
    let answers =
        "127.0.1.1:8080 does not answer\n127.0.1.12:8080 answers 503\n127.0.1.2:8080 has taken the order\n";
    assert_eq!(day.run("grep -v 'the name' customer | uniq"), answers);
    day.expect_items("b", "apples bread cheese");
    day.expect_loss("failover", "storage", &truth);
    day.expect_loss("failover", "orders", &(0.0..=0.0));
    let record = day.record("failover");
    let figure = |figure: &serde_json::Value| {
        figure.as_f64().unwrap_or_else(|| panic!("a figure is missing in {record}"))
    };
    assert!(figure(&record["seconds_lost"]["storage"]) >= 2.0, "{record}");
    assert!(
        (figure(&record["seconds_without_service"]) - recovery_time.as_secs_f64()).abs() < 10.0,
        "{record}"
    );
    // The old primary comes back read-only.
    assert_eq!(day.postgres("start_and_wait a orders; role a orders"), "standby\n");
    assert!(!day.has_had_two_primaries());
    assert!(recovery_time < RECOVERY_TIME_MAX);
    let status = day.run("cat status-at-503");
    assert!(status.contains("paused:"), "the first 503 came only after the pause:\n{status}");
}

#[test]
#[ignore = "takes five minutes: make recovery"]
fn a_recovery_and_the_way_back_survive_a_kill_at_each_step() {
    let Some(mut day) = GameDay::start() else { return };
    let cut = day.let_replicas_diverge();
    let alive = Instant::now();
    day.run("./game-day kill a");
    let truth = cut.loss(alive);
    day.run_with_kills("failover", &[SITE_B]);
    day.expect_loss("failover", "storage", &truth);
    assert_eq!(day.order("cheese"), "127.0.1.2");
    day.run("./game-day restart a");
    day.run_with_kills("hand-back", &[SITE_A, SITE_B]);
    assert_eq!(day.order("dates"), "127.0.1.1");
    day.expect_handed_back(&[]);
}

#[test]
#[ignore = "takes two minutes: make recovery"]
fn one_site_of_a_pair_serves_both_halves_and_hands_back() {
    let Some(mut day) = GameDay::start_light() else { return };
    day.run("mkdir ~/west; cp $(ls | grep -vx data) ~/west; cd ~/west; sed -i s/127.0.1./127.0.2./g sites.sh agent-?.toml");
    day.run("./game-day start b");
    assert_eq!(day.order("w1"), "127.0.2.2");
    day.run("cd ~/east");
    assert_eq!(day.order("e1"), "127.0.1.1");
    day.expect_items("b", "e1");

    day.run("./game-day kill a; cd ~/west; ./game-day cut orders; ./game-day cut storage; ./game-day kill a");
    day.run("./game-day order w2; cd ~/east");
    day.run(&runbook_command("failover"));
    assert_eq!(day.order("e2"), "127.0.1.2");
    day.run("cd ~/west; ./game-day order w3");

    day.run("./game-day restart a; ./rewind-postgres a; cd ~/east; ./game-day restart a");
    println!("{}", day.run(&runbook_command("hand-back")));
    assert_eq!(day.order("e3"), "127.0.1.1");
    let lost = &day.record("hand-back")["seconds_lost"];
    assert!(["orders", "storage"].iter().all(|database| lost[database] == 0.0), "{lost}");
    for site in ["a", "b"] {
        day.run("cd ~/east");
        day.expect_items(site, "e1 e2 e3");
        day.run("cd ~/west");
        day.expect_items(site, "w1 w2 w3");
    }
    for half in ["east", "west"] {
        day.run(&format!("cd ~/{half}"));
        assert!(!day.has_had_two_primaries());
    }
}
