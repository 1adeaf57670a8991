//! Tests empty and binary keys, prefixes and names with a real member. `e2e_white_box` walks all commands.

use super::keys::start;
use oarlock_test_cluster::CommandOutput;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

const USAGE: i32 = 2;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_name_is_refused_and_an_empty_prefix_warns() {
    let (_cluster, oarlock, _client) = start().await;
    assert!(oarlock.fails(USAGE, &["queue", "put", "", "x"]).contains("the path is empty"));
    assert!(
        oarlock.fails(USAGE, &["-o", "json", "lock", "a", "", "--", "true"]).contains(r#""kind":"usage""#)
    );
    assert_eq!(oarlock.text(&["ls", ""]), "");

    oarlock.text(&["put", "/a", ""]);
    oarlock.text(&["auth", "add-role", "t"]);
    for (arguments, warning) in [
        (&["get", "", "--prefix"][..], ""),
        (&["once", "--list", ""], ""),
        (&["restore", "", "--revision", "1", "--yes"], "all keys of the cluster"),
        (&["restore", "/a", "--revision", "1", "--exclude", ""], "--exclude is empty"),
        (&["auth", "grant", "t", "readwrite", "", "--prefix"], "write --all"),
        (&["auth", "revoke", "t", "--all"], ""),
        (&["auth", "grant", "t", "read", "", "--prefix", "--kind", "service"], ""),
        (&["auth", "grant", "t", "read", "--all"], ""),
        (&["auth", "revoke", "t", "", "--prefix"], ""),
    ] {
        let ran = oarlock.run(arguments);
        assert!(ran.code == 0 && ran.err.contains(warning), "{arguments:?}: {ran:?}");
        assert_eq!(ran.err.contains("warning"), !warning.is_empty(), "{arguments:?}: {ran:?}");
    }
    oarlock.fails(USAGE, &["auth", "grant", "t", "read", "--prefix"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_on_keys_take_any_bytes() {
    let (_cluster, oarlock, client) = start().await;
    let key = b"/ids/\xff\xfe";
    let run = |verb: &str, rest: &[&str]| -> CommandOutput {
        oarlock.command(&[verb]).arg(OsStr::from_bytes(key)).args(rest).output().expect("it runs").into()
    };
    assert_eq!(run("cas", &["0", "1"]).code, 0);
    assert_eq!(run("put", &["40"]).code, 0);
    assert_eq!(run("add", &["2"]).out, "42\n");
    assert_eq!(client.get(&key[..]).await.expect("it answers").expect("it exists").value, "42");
    for (verb, flags) in
        [("get", &[][..]), ("ls", &[]), ("history", &[]), ("watch", &["--revision=4", "--count=1"])]
    {
        let ran = run(verb, flags);
        assert!(ran.code == 0 && ran.out.contains("42"), "{verb}: {ran:?}");
    }

    assert!(run("delete", &[]).out.starts_with("deleted 1"));
    assert!(run("get", &[]).err.contains(r#"key "/ids/\xff\xfe" does not exist"#));
    let refused = run("lock", &["--", "true"]);
    assert!(refused.code == USAGE && refused.err.contains("may be binary"), "{refused:?}");
}
