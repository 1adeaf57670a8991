//! Tests with two clusters that `oarlock`, and the commands that it runs, reach the cluster that is meant.

use oarlock_test_cluster::{Cluster, CommandOutput, Oarlock, binary};
use std::fs;
use std::path::Path;

/// Runs `oarlock` with `home` as its directory for settings. A `script` runs as its command, with `oarlock` as `$0`.
fn run(home: &Path, variables: &[(&str, &str)], line: &str, script: Option<&str>) -> CommandOutput {
    let mut command = Oarlock::new(&[]).command(&line.split(' ').collect::<Vec<_>>());
    if let Some(script) = script {
        command.args(["--", "sh", "-c", script]).arg(binary("oarlock"));
    }
    command.env_clear().env("XDG_CONFIG_HOME", home).env("PATH", "/bin:/usr/bin").current_dir(home);
    command.envs(variables.iter().copied()).output().expect("it runs").into()
}

fn assert_prints(ran: &CommandOutput, expected: &str) {
    assert!(ran.code == 0 && ran.out.lines().any(|line| line == expected), "not {expected}: {ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn commands_and_their_children_reach_the_cluster_that_is_meant() {
    let (prod, test) = tokio::join!(Cluster::start(1, &["--bcrypt-cost", "4"]), Cluster::start(1, &[]));
    let (prod_url, test_url) = (prod.endpoints().remove(0), test.endpoints().remove(0));
    let home = prod.directory();
    let text = format!(
        "context = 'prod'\n[contexts.prod]\nendpoints = '{prod_url}'\nuser = 'root'\npassword-file = 'password'\n\
         [contexts.test]\nendpoints = '{test_url}'\n"
    );
    fs::write(home.join("oarlock.toml"), text).expect("written");
    fs::write(home.join("password"), "secret\n").expect("written");
    Oarlock::new(&test.endpoints()).text(&["put", "/name", "test"]);
    let oarlock = Oarlock::new(&prod.endpoints());
    oarlock.text(&["put", "/name", "prod"]);

    let both = Oarlock::new(&[prod_url.clone(), test_url.clone()]).run(&["status"]);
    assert!(
        both.err.contains("2 different clusters") && both.out.matches("cluster ").count() == 2,
        "{both:?}"
    );
    assert!(!oarlock.run(&["status"]).err.contains("clusters"));

    let password = home.join("password").display().to_string();
    oarlock.text(&["auth", "add", "root", "--role", "root", "--new-password-file", &password]);
    oarlock.text(&["auth", "enable"]);
    let at_test = [("OARLOCK_ENDPOINTS", test_url.as_str()), ("OARLOCK_USER", "tester:x")];
    assert_prints(&run(home, &[], "get /name", None), "prod");
    assert_prints(&run(home, &[], "get /name --context test", None), "test");
    assert_prints(&run(home, &[("OARLOCK_CONTEXT", "test")], "get /name", None), "test");
    assert_prints(&run(home, &at_test[..1], "get /name", None), "test");
    assert_prints(&run(home, &at_test, "--context prod get /name", None), "prod");
    // Under another address, the same member is another cluster, which gets no password.
    let alias = format!("get /name -e {}", prod_url.replace("127.0.0.1", "localhost"));
    assert!(run(home, &[], &alias, None).err.contains("--user NAME"));
    let child = run(home, &[], "lock x", Some(&format!(r#""$0" {alias}"#)));
    assert!(child.code != 0 && child.err.contains("--user NAME"), "{child:?}");

    let get = Some(r#"cd / && "$0" get /name"#);
    let flags = format!("--config-file /dev/null -e {prod_url} --user root --password-file password");
    for verb in ["lock x", "elect run x me", "ephemeral /x me", "barrier enter /b --size 1"] {
        assert_prints(&run(home, &at_test, &format!("{flags} {verb}"), get), "prod");
    }
    assert_prints(&run(home, &at_test, "--context prod lock x", get), "prod");
    assert_prints(&run(home, &[], "--context test lock x", get), "test");
    assert_prints(&run(home, &[], "lock x", Some(r#""$0" --context test get /name"#)), "test");
    let unclear = run(home, &[], "lock x", Some(r#"OARLOCK_CONTEXT=test "$0" get /name"#));
    assert!(unclear.code == 2 && unclear.err.contains("names another cluster"), "{unclear:?}");
    let elsewhere = format!("-e {} lock x", test_url.replace("127.0.0.1", "localhost"));
    assert_prints(&run(home, &[("OARLOCK_CONTEXT", "prod")], &elsewhere, get), "test");

    let unverified =
        format!("endpoints = '{}'\ninsecure-skip-tls-verify = true", &test_url["http://".len()..]);
    fs::write(home.join("oarlock.toml"), unverified).expect("written");
    let verified =
        run(home, &[("OARLOCK_INSECURE_SKIP_TLS_VERIFY", "false")], "--timeout 2s get /name", None);
    assert!(verified.code != 0 && verified.err.contains("https://"), "{verified:?}");
}

#[test]
fn a_wrong_file_stops_only_the_commands_that_need_it() {
    let home = tempfile::tempdir().expect("made");
    fs::write(home.path().join("oarlock.toml"), "# mine\nendpoint = 'x'\n").expect("written");
    let wrong = run(home.path(), &[], "get /a", None);
    assert!(wrong.code == 2 && wrong.err.contains("oarlock.toml: line 2: unknown setting"), "{wrong:?}");
    let missing = run(home.path(), &[("OARLOCK_CONFIG", "none.toml")], "get /a", None);
    assert!(missing.code == 1 && missing.err.contains("none.toml"), "{missing:?}");
    assert_eq!(run(home.path(), &[], "version", None).code, 0);
}
