//! Tests that an unfinished run goes on only while the effects of its finished steps are still there.

use super::results::{PROMOTE, one_member};
use super::traffic::register;
use super::{CONDITION, RunbookDirectory, killed, revoke_lock, states, unchecked_step};
use std::fs::remove_file;

const BANNER: &str = "[[step]]\nname = 'banner'\ncheck = 'test -e banner'\nrun = 'touch banner'\n[[step]]\nrun = 'rm banner'\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_run_is_not_resumed_without_the_effects_that_it_had() {
    let (_cluster, oarlock) = one_member().await;
    let steps = format!("{BANNER}{PROMOTE}[[step]]\nrun = 'test -e fixed'\n{}", unchecked_step("last"));
    let directory = RunbookDirectory::new(&steps);
    directory.run(&oarlock, CONDITION, &[]);
    directory.write("fixed", "");
    // The run itself has removed the banner.
    assert!(!directory.run(&oarlock, 0, &["--dry-run"]).err.contains("warning"));

    remove_file(directory.path("promoted")).expect("the run has created it");
    for flags in [&["--dry-run"][..], &[]] {
        let refusal = directory.run(&oarlock, CONDITION, flags);
        assert!(refusal.err.contains("the effect of step 3 of 5 (promote) is gone"), "{refusal:?}");
        assert!(refusal.err.ends_with("--again\n") && refusal.out.is_empty(), "{refusal:?}");
    }
    assert_eq!(states(&oarlock), "failed: done done done failed pending");

    // A new run must not leave out what was done by hand in this one.
    for flags in [&["--skip", "4"][..], &["--skip=4", "--dry-run"]] {
        let refusal = directory.run(&oarlock, CONDITION, flags).err;
        let advice = refusal.lines().find(|line| line.ends_with("--again")).expect("advice");
        assert!(!advice.contains("--skip") && !advice.contains(" 4"), "{advice}");
    }

    let result = directory.run(&oarlock, 0, &["--skip", "3"]).out;
    assert!(result.ends_with("step 3 (promote) was left out with --skip\n"), "{result}");
    assert_eq!(directory.effects(), "last");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_run_needs_the_effects_that_no_later_step_can_have_undone() {
    let (cluster, oarlock) = one_member().await;
    for target in ["a", "b", "hold"] {
        register(&oarlock, target, "passing", "");
    }
    let gated = "[[step]]\ncheck = 'sh gate check; test -e ran'\nrun = 'sh gate run; touch ran'\n";
    let hold = "[[step]]\nnames = { orders = 'hold' }\n";
    let directory = RunbookDirectory::new(&format!(
        "{hold}{BANNER}{PROMOTE}{gated}[[step]]\nnames = {{ orders = 'b' }}\n"
    ));
    killed(directory.run_until(&oarlock, "check"));
    revoke_lock(cluster.endpoints()).await;

    remove_file(directory.path("promoted")).expect("the run has created it");
    assert!(directory.run(&oarlock, CONDITION, &[]).err.contains("step 4 of 6 (promote) is gone"));
    directory.write("promoted", "");
    oarlock.text(&["name", "point", "orders", "a"]);
    assert!(directory.run(&oarlock, CONDITION, &[]).err.contains("(point orders at hold) is gone"));

    // The operator may do a later step by hand. Nobody knows who has removed the banner, so the result names it.
    oarlock.text(&["name", "point", "orders", "b"]);
    let result = directory.run(&oarlock, 0, &[]).out;
    assert_eq!(result.matches("no longer holds").count(), 1, "{result}");
    assert!(result.contains("step 2 (banner) no longer holds"), "{result}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_strict_run_needs_every_effect_that_the_file_does_not_give_up() {
    let (cluster, oarlock) = one_member().await;
    let banner = BANNER.replace("[[step]]\nrun", "undone_by = 'reopen'\n[[step]]\nname = 'reopen'\nrun");
    let last = "[[step]]\nrun = 'sh gate run'\n";
    let directory = RunbookDirectory::new(&format!("strict = true\n{banner}{PROMOTE}{last}"));
    killed(directory.run_until(&oarlock, "run"));
    revoke_lock(cluster.endpoints()).await;

    remove_file(directory.path("promoted")).expect("the run has created it");
    assert!(directory.run(&oarlock, CONDITION, &[]).err.contains("step 3 of 4 (promote) is gone"));
    directory.write("promoted", "");
    let result = directory.run(&oarlock, 0, &[]);
    assert!(!result.out.contains("no longer holds"), "{result:?}");

    let misspelt = RunbookDirectory::new(&banner.replacen("reopen", "open", 1));
    assert!(misspelt.run(&oarlock, 2, &[]).err.contains("undone_by needs a later step"));
}
