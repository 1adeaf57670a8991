//! Tests the files that `--settings-to` writes.

use super::super::connect;
use super::{EnsembleCopy, LOCAL, SUPER_DIGEST, USAGE};
use oarlock_test_cluster::Oarlock;
use std::fs;
use std::os::unix::fs::PermissionsExt;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_starts_with_the_translated_settings_and_no_secret_is_printed() {
    let copy = EnsembleCopy::of_newest_server("3.9.5");
    let write = |name: &str, text: &str| fs::write(copy.path(name), text).expect("there is space");
    let import = |to: &str| {
        let flags = ["zoo-cfg", "jvm-options", "jaas", "settings-to"]
            .map(|flag| format!("--{flag}={}", copy.path(flag)));
        let flags = flags.each_ref().map(String::as_str);
        let output = Oarlock::new(&[])
            .run(&[&["zookeeper", "import", &copy.path("zk"), "--to", &copy.path(to)], &flags[..]].concat());
        let printed = format!("{}{}", output.out, output.err);
        assert!(!printed.contains("hunter2") && !printed.contains(SUPER_DIGEST), "{printed}");
        output
    };
    write("zoo-cfg", "clientPort=2181\r\nskipACL=yes\r\nplugin.password=hunter2\r\n");
    write(
        "jvm-options",
        &format!("JVMFLAGS=-Dzookeeper.DigestAuthenticationProvider.superDigest={SUPER_DIGEST}"),
    );
    write("jaas", "Server {\n a.DigestLoginModule required user_app=\"hunter2;\n};");
    let refused = import("first.oar");
    assert!(refused.code == LOCAL && refused.err.contains("jaas: line 2"), "{refused:?}");

    write("jaas", "Server {\n a.DigestLoginModule required user_app=\"hunter2\";\n};");
    let imported = import("first.oar");
    assert!(imported.code == 0 && imported.err.contains("zoo-cfg:3): unknown"), "{imported:?}");
    for name in ["zookeeper-sasl-users", "zookeeper-super-digest"] {
        let metadata = fs::metadata(copy.path(&format!("settings-to/{name}"))).expect("it was written");
        assert_eq!(metadata.permissions().mode() & 0o777, 0o600);
    }
    assert_eq!(import("second.oar").code, USAGE, "the operator may have edited the files");

    let cluster =
        copy.restore_with(&[format!("--config-file={}", copy.path("settings-to/zookeeper.toml"))]).await;
    let anonymous = connect(&cluster.members[0]).await;
    assert_eq!(anonymous.get_data("/private").await.expect("ACLs are skipped").0, b"secret");
}

#[test]
fn the_import_warns_of_a_kerberos_rule_that_would_stop_a_member() {
    let copy = EnsembleCopy::of_newest_server("3.9.5");
    let write = |name: &str, text: &str| fs::write(copy.path(name), text).expect("there is space");
    write(
        "zoo-cfg",
        "clientPort=2181\nauthProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n",
    );
    write(
        "jaas",
        "Server {\n com.sun.security.auth.module.Krb5LoginModule required keyTab=\"/zk.keytab\";\n};",
    );
    let flags = ["zoo-cfg", "jvm-options", "jaas"].map(|flag| format!("--{flag}={}", copy.path(flag)));

    for (name, pattern, is_usable) in [("quoted", r"@\QAWAY.TEST\E", true), ("behind", "(?<=a)b", false)] {
        write("jvm-options", &format!("java\0-Dzookeeper.security.auth_to_local=RULE:[1:$1]s/{pattern}//\0"));
        let import = ["zookeeper", "import", &copy.path("zk"), "--to", &copy.path(name)];
        let output = Oarlock::new(&[]).run(&[&import[..], &flags.each_ref().map(String::as_str)].concat());
        assert!(output.code == 0 && output.out.contains("zookeeper-kerberos-rules"), "{output:?}");
        assert_eq!(output.err.contains("a member does not start with these rules"), !is_usable, "{output:?}");
    }
}
