//! Tests `oarlock outbox`, which publishes messages that any program inserts into a database, and lists those that were
//! refused.

use oarlock_test_cluster::{Cluster, Oarlock};
use oarlock_test_databases::postgres;
use serde_json::json;

const INSERT: &str = "INSERT INTO oarlock_outbox (topic, headers, body) VALUES \
    ('/paid', '{}', 'order 1'), ('/paid', '{\"kind\": \"a queue has no headers\"}', 'order 2')";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn messages_leave_a_database_and_those_that_are_refused_are_listed() {
    let Some(bank) = tokio::task::block_in_place(|| postgres(&[])) else { return };
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let resource = format!("bank={}", bank.url());
    let typed = |words: &'static str| {
        let words = ["outbox"].into_iter().chain(words.split(' '));
        words.chain(["--resource", &resource]).map(str::to_owned).collect::<Vec<String>>()
    };
    let text = |words| oarlock.text(&typed(words).iter().map(String::as_str).collect::<Vec<_>>());
    let lines = |words| oarlock.json_lines(&typed(words).iter().map(String::as_str).collect::<Vec<_>>());
    let fails =
        |code, words| oarlock.fails(code, &typed(words).iter().map(String::as_str).collect::<Vec<_>>());

    assert!(fails(4, "check").contains("problems: 1"), "there is no table");
    assert!(text("init").contains("bank is ready"));
    assert!(text("check").contains("nothing stands in the way"));
    let (client, connection) =
        tokio_postgres::connect(&bank.url(), tokio_postgres::NoTls).await.expect("it runs");
    tokio::spawn(connection);
    client.batch_execute(INSERT).await.expect("any program can insert");
    assert_eq!(lines("ls").len(), 2);

    let sent = text("relay --to oarlock --attempts 1 --once");
    assert!(sent.contains("It is set aside") && sent.contains("sent: 1"), "{sent}");
    assert!(oarlock.text(&["queue", "ls", "/paid"]).contains("order 1"));
    let aside = lines("ls --aside");
    assert_eq!((aside.len(), &aside[0]["number"], &aside[0]["aside"]), (1, &json!(2), &json!(true)));
    assert!(aside[0]["reason"].to_string().contains("no headers"), "{aside:?}");

    for work in ["message/bank/2", "--all"] {
        assert!(oarlock.text(&["work", "retry", work, "--resource", &resource]).contains("tried again"));
        assert!(lines("ls --aside").is_empty(), "{work}");
        assert!(text("relay --to oarlock --attempts 1 --once").contains("It is set aside"));
    }

    client.batch_execute("UPDATE oarlock_outbox SET headers = '{}'").await.expect("somebody corrects it");
    assert!(text("retry 2").contains("message 2 of bank is tried again"));
    assert!(text("relay --to oarlock --once").contains("sent: 1"));
    assert!(oarlock.text(&["queue", "ls", "/paid"]).contains("order 2"));
    assert!(fails(3, "discard 2").contains("no message 2"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn doctor_reports_a_message_that_holds_its_key_and_retry_warns_of_one_that_did_not() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let path = cluster.directory().join("shop.db");
    let database = rusqlite::Connection::open(&path).expect("the directory is writable");
    let config = cluster.directory().join("agent.toml");
    let settings = format!(
        "[[resource]]\nname = 'shop'\nurl = 'sqlite:{}'\n[[outbox]]\nresource = 'shop'\nto = 'oarlock'\nattempts = 1\n\
         when_refused = 'hold'\n",
        path.display()
    );
    std::fs::write(&config, settings).expect("the directory is writable");
    let run = |words: &str| {
        let config = config.display().to_string();
        oarlock.run(&words.split(' ').chain(["--config", &config]).collect::<Vec<_>>())
    };
    let succeed = |words: &str| {
        let output = run(words);
        assert_eq!(output.code, 0, "{words}: {output:?}");
        output
    };
    succeed("outbox init");
    let insert = "INSERT INTO oarlock_outbox (topic, ordering_key, headers, body) VALUES \
        ('/paid', 'anna', '{\"kind\": \"a queue has no headers\"}', 'order 1'), ('/paid', 'anna', '{}', 'order 2')";
    database.execute_batch(insert).expect("any program can insert");

    let sent = succeed("outbox relay --once").out;
    assert!(sent.contains("later messages with its key wait") && sent.contains("sent: 0"), "{sent}");
    let without_setting = format!("shop=sqlite:{}", path.display());
    let sent =
        oarlock.text(&["outbox", "relay", "--once", "--to", "oarlock", "--resource", &without_setting]);
    assert!(sent.contains("later messages with its key wait") && sent.contains("sent: 0"), "{sent}");
    let doctor = run("doctor");
    assert!(doctor.out.contains("set-aside: Message 1 in the outbox of shop"), "{doctor:?}");
    assert!(!run("doctor --ignore set-aside").out.contains("outbox of shop"));
    assert_eq!(succeed("outbox retry 1").err, "");

    assert!(succeed("outbox relay --once --when-refused skip").out.contains("sent: 1"));
    assert!(!run("doctor").out.contains("outbox of shop"));
    for retry in ["outbox retry 1", "outbox retry --all", "work retry message/shop/1", "work retry --all"] {
        assert!(succeed(retry).err.contains("may have arrived first"), "{retry}");
        succeed("outbox relay --once --when-refused skip");
    }

    // A user without permissions for services can still retry messages.
    let password = cluster.directory().join("password").display().to_string();
    std::fs::write(&password, "correct horse").expect("the directory is writable");
    oarlock.text(&["auth", "add", "root", "--role", "root", "--new-password-file", &password]);
    oarlock.text(&["auth", "add", "app", "--new-password-file", &password]);
    oarlock.text(&["auth", "enable"]);
    let retried = run(&format!("work retry --all --user app --password-file {password} --timeout 30s"));
    assert!(retried.out.contains("tried again: 1"), "{retried:?}");
    assert!(retried.code != 0 && retried.err.contains("requests to services"), "{retried:?}");
}
