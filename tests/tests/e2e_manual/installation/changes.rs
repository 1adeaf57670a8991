//! Changes the running cluster with `oarlock plan`. `make check-packages ONLY=life` does all tasks, under systemd.

use oarlock_tests::installation::{Installation, scratch};

fn assert_both_voters_stay(installation: &mut Installation) {
    for flag in ["--replace", "--remove"] {
        let refused = format!("oarlock plan prod {flag} n1 2>&1 || true");
        installation.wait_for(&refused, |printed| printed.contains("only one member would have the data"));
    }
}

#[test]
#[ignore = "needs user namespaces"]
fn the_plan_follows_and_replaces_members() {
    let scratch = scratch();
    let Some(mut installation) = Installation::start_cluster(scratch.path()) else { return };
    let has_three_voters = |members: &str| members.matches("voter").count() == 3;

    // n2 is replaced by hand, and its machine keeps the old data.
    installation.wait_for("oarlock --timeout 1m member replace n2", |_| true);
    assert_both_voters_stay(&mut installation);
    installation.follow("Change a running cluster");
    installation.wait_for("oarlock member ls", has_three_voters);
    installation.succeeds("ssh root@10.0.0.2 'ls -d /var/lib/oarlock/replaced-*/member'");

    // The plan asks n1 first, which may end before it replies.
    installation.succeeds("oarlock plan prod --replace n1 --timeout 1m && sh prod/apply.sh");
    installation.wait_for("oarlock member ls", has_three_voters);

    installation.wait_for("oarlock member remove n3", |_| true);
    let printed =
        installation.wait_for("oarlock plan prod", |printed| !printed.contains("keeps its members"));
    assert!(printed.contains("n3 has left the plan"), "{printed}");
    assert_both_voters_stay(&mut installation);
    installation.wait_for("oarlock plan prod --add n4=10.0.0.9", |_| true);
    installation.succeeds("sh prod/apply.sh");
    installation.wait_for("oarlock member ls", has_three_voters);
    for file in ["prod/initial-cluster.txt", "prod/user-app.toml", "~/.config/oarlock.toml"] {
        let text = installation.succeeds(&format!("cat {file}"));
        assert!(text.contains("10.0.0.9") && !text.contains("10.0.0.3"), "{file}: {text}");
    }
    installation.succeeds("ssh root@10.0.0.9 oarlock lock oarlock/restart -- true");
}
