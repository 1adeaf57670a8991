//! Tests `oarlock plan`: its archives start a member with TLS, and its settings let `oarlock` reach that member.

use oarlock_test_cluster::{CommandOutput, Oarlock, Polling, ServerProcess, binary, free_ports};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

/// Runs `oarlock` in `home`, as a user whose home directory that is and who has set no variable.
fn run(home: &Path, arguments: &[&str]) -> CommandOutput {
    let mut command = Oarlock::new(&[]).command(arguments);
    command.env_clear().env("HOME", home).env("PATH", "/bin:/usr/bin").current_dir(home);
    command.output().expect("it runs").into()
}

fn succeeds(home: &Path, line: &str) -> String {
    let output = run(home, &line.split(' ').collect::<Vec<_>>());
    assert_eq!(output.code, 0, "{line}: {output:?}");
    output.out
}

/// Runs the system's `tar`, which must not complain, and returns its output.
fn tar(home: &Path, arguments: &[&str]) -> String {
    let output = Command::new("tar").args(arguments).current_dir(home).output();
    let output = CommandOutput::from(output.expect("every system has tar"));
    assert!(output.code == 0 && output.err.is_empty(), "{output:?}");
    output.out
}

#[test]
fn a_plan_can_be_repeated_but_not_with_other_members() {
    let home = tempfile::tempdir().expect("made");
    let home = home.path();
    let plan = "plan prod --member n1=10.0.0.1 --member n2=10.0.0.2 --member n3=n3.example --user me";
    let printed = succeeds(home, plan);
    assert!(
        printed.contains("prod/n3.tar root@n3.example:") && printed.contains("  oarlock status\n"),
        "{printed}"
    );
    assert_eq!(
        tar(home, &["-tf", "prod/n2.tar"]),
        "oarlockd.toml\nca.crt\nmember.crt\nmember.key\nclient.toml\nplanned-settings\nrevoked.crl\n"
    );
    for secret in ["prod/n2.tar", ".config/oarlock.toml"] {
        assert_eq!(fs::metadata(home.join(secret)).expect(secret).permissions().mode() & 0o777, 0o600);
    }
    let settings = || fs::read_to_string(home.join(".config/oarlock.toml")).expect("written");
    let state = || (tar(home, &["-xOf", "prod/n2.tar"]), settings());
    let before = state();
    succeeds(home, plan);
    let other = run(home, &["plan", "prod", "--member", "n2=10.0.0.2", "--user", "me"]);
    assert!(other.code == 2 && other.err.contains("other members"), "{other:?}");
    assert_eq!(state(), before);

    let printed = succeeds(home, "plan test --member n1=10.0.0.4 --user me");
    assert!(printed.contains("  oarlock --context=test status\n"), "{printed}");
    assert!(printed.contains("  sh test/roles.sh\n  oarlock --context=test auth enable\n"), "{printed}");
    assert!(settings().starts_with(&before.1) && settings().contains("[contexts.test]"), "{}", settings());
    let wrong = run(home, &["plan", "wrong", "--member", "n1=10.0.0", "--user", "me"]);
    assert!(wrong.code == 2 && !home.join("wrong").exists(), "{wrong:?}");
}

#[test]
fn a_planned_member_serves_its_users_and_nobody_else() {
    let home = tempfile::tempdir().expect("made");
    let home = home.path();
    succeeds(home, "plan prod --member n1=127.0.0.1 --user me");
    tar(home, &["-xf", "prod/n1.tar", "--no-same-owner"]);
    // Move the member from the system's directories and ports to those of this test.
    let ports = free_ports(3);
    for name in ["oarlockd.toml", "client.toml", ".config/oarlock.toml"] {
        let mut text = fs::read_to_string(home.join(name)).expect(name).replace("0.0.0.0", "127.0.0.1");
        for (planned, port) in [2379, 2380, 2381].iter().zip(&ports) {
            text = text.replace(&format!(":{planned}\""), &format!(":{port}\""));
        }
        let text = text.replace("/etc/oarlock", &home.to_string_lossy());
        let text = text.replace("/var/lib/oarlock", &home.join("data").to_string_lossy());
        fs::write(home.join(name), text).expect("written");
    }
    let mut member = ServerProcess::new(home.join("log"));
    let mut command = Command::new(binary("oarlockd"));
    command.arg("--config-file").arg(home.join("oarlockd.toml"));
    member.start(command, |mut command| command.spawn()).expect("it starts");
    let mut polling = Polling::start();
    while run(home, &["put", "/k", "v"]).code != 0 {
        std::thread::sleep(polling.next_pause(|| member.log()));
    }
    assert!(succeeds(home, "status").contains("leader"));
    assert_eq!(succeeds(home, "--config-file client.toml get /k"), "v\n");

    let flags = format!("--config-file /dev/null -e 127.0.0.1:{} --cacert ca.crt", ports[0]);
    let stranger = run(home, &format!("{flags} --timeout 1s get /k").split(' ').collect::<Vec<_>>());
    assert!(stranger.code != 0 && stranger.out.is_empty(), "{stranger:?}");
    // A command under a lock gets the same TLS settings, even in another directory.
    let lock = format!("{flags} --cert prod/user-me.crt --key prod/user-me.key lock x -- sh -c");
    let program = binary("oarlock");
    let child = [r#"cd / && "$0" get /k"#, program.to_str().expect("a path is text")];
    let ran = run(home, &lock.split(' ').chain(child).collect::<Vec<_>>());
    assert_eq!((ran.code, ran.out.as_str()), (0, "v\n"), "{ran:?}");
}

/// With `--member`, the plan connects to nothing.
const OFFLINE_PLAN: &str = "plan prod --member n1=10.0.0.1 --user me";

#[test]
fn a_plan_whose_cluster_has_run_pins_it_and_founds_no_other() {
    let lineage = "0123456789abcdef".repeat(2);
    let pin = format!("lineage = \"{lineage}\"\n");
    // Each file is a sign that the cluster has run.
    for (file, text, is_pinned) in [
        ("lineage.txt", lineage.clone(), true),
        ("user-app.toml", format!("{pin}token-file = 'mine'\n"), true),
        ("user-root.password", "secret".to_owned(), false),
    ] {
        let home = tempfile::tempdir().expect("made");
        let home = home.path();
        let settings =
            |user| fs::read_to_string(home.join(format!("prod/user-{user}.toml"))).expect("written");
        let founds = || !tar(home, &["-xOf", "prod/n1.tar"]).contains("initial-cluster-state = \"existing\"");
        succeeds(home, &format!("{OFFLINE_PLAN} --user app"));
        assert!(founds());

        fs::write(home.join("prod").join(file), &text).expect("written");
        assert!(succeeds(home, OFFLINE_PLAN).contains("restore.sh") && !founds(), "{file}");
        succeeds(home, "certs make prod --user later");
        for user in ["me", "app", "later"] {
            assert_eq!(settings(user).contains(&pin), is_pinned, "{file}: {}", settings(user));
        }
        assert_eq!(settings("app").contains("mine"), text.contains("mine"));
    }
}

fn days_left(home: &Path, file: &str) -> i64 {
    let shown: serde_json::Value =
        serde_json::from_str(&succeeds(home, &format!("certs show prod/{file} --output json")))
            .expect("JSON");
    shown["days"].as_i64().expect("a number")
}

#[test]
fn a_plan_renews_every_certificate_in_its_folder_except_revoked_ones() {
    let home = tempfile::tempdir().expect("made");
    let home = home.path();
    succeeds(home, &format!("{OFFLINE_PLAN} --days 20"));
    succeeds(home, "certs make prod --user app --user gone --member n4=10.0.0.4 --days 20");
    fs::copy(home.join("prod/user-gone.crt"), home.join("first.crt")).expect("copied");
    succeeds(home, "certs make prod --user gone --days 20");

    let printed = succeeds(home, &format!("{OFFLINE_PLAN} --revoke gone"));
    assert!(printed.contains("new certificates: n1, me, app, n4\nrevoked: gone "), "{printed}");
    assert!(printed.contains("oarlock auth remove"), "{printed}");
    for file in ["member-n1.crt", "member-n4.crt", "user-me.crt", "user-app.crt"] {
        assert!(days_left(home, file) > 360, "{file}");
    }
    assert!(days_left(home, "user-gone.crt") < 20);

    // The certificate from before the renewal has the same key.
    tar(home, &["-xf", "prod/n1.tar", "--no-same-owner"]);
    for (file, is_revoked) in
        [("first.crt", true), ("prod/user-gone.crt", true), ("prod/user-app.crt", false)]
    {
        let flags = ["verify", "-crl_check", "-CAfile", "ca.crt", "-CRLfile", "revoked.crl", file];
        let verified =
            Command::new("openssl").args(flags).current_dir(home).output().expect("it is installed");
        let verified = CommandOutput::from(verified);
        let outcome = (verified.code != 0, verified.err.contains("revoked"));
        assert_eq!(outcome, (is_revoked, is_revoked), "{file}: {verified:?}");
    }
    assert_eq!(run(home, &["plan", "prod", "--revoke", "nobody"]).code, 3);
}

#[test]
fn a_short_certificate_begins_shortly_before_now() {
    let home = tempfile::tempdir().expect("made");
    let home = home.path();
    succeeds(home, &format!("{OFFLINE_PLAN} --valid-for 2h"));
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs();
    for (minutes, is_valid) in [(-30, false), (-1, true), (100, true), (121, false)] {
        let time = now.saturating_add_signed(minutes * 60).to_string();
        let flags = ["verify", "-attime", &time, "-CAfile", "prod/ca.crt", "prod/user-me.crt"];
        let verified =
            Command::new("openssl").args(flags).current_dir(home).output().expect("it is installed");
        assert_eq!(verified.status.success(), is_valid, "{minutes}: {verified:?}");
    }
    for wrong in ["30", "10s", "11years"] {
        assert_eq!(run(home, &["certs", "make", "prod", "--valid-for", wrong]).code, 2, "{wrong}");
    }
}

#[test]
fn a_plan_keeps_shared_settings_and_refuses_those_of_one_member() {
    let home = tempfile::tempdir().expect("made");
    let home = home.path();
    let settings = || tar(home, &["-xOf", "prod/n1.tar", "oarlockd.toml", "planned-settings"]);
    succeeds(home, &format!("{OFFLINE_PLAN} --set auto_compaction_retention=1h --set log-level=debug"));
    succeeds(home, &format!("{OFFLINE_PLAN} --unset log-level"));
    let planned = settings();
    assert!(
        planned.contains("\nauto-compaction-retention = \"1h\"\n") && !planned.contains("24h"),
        "{planned}"
    );
    assert!(planned.contains("\nauto-compaction-retention\n") && !planned.contains("log-level"), "{planned}");

    for wrong in ["name=n2", "data_dir=/x", "initial-cluster=x", "log-level", "a b=1", "log-level=a\nb"] {
        let refused = run(home, &["plan", "prod", "--set", wrong]);
        assert!(refused.code == 2 && refused.err.contains("--set: "), "{wrong}: {refused:?}");
    }
    assert_eq!(settings(), planned);
    assert!(run(home, &["plan", "new"]).err.contains("needs --member") && !home.join("new").exists());
}
