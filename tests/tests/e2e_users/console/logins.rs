//! Tests how long a login to the console lasts, and where it is valid.

use super::enable_authentication;
use super::visitor::ConsoleVisitor;
use oarlock_test_cluster::{Cluster, eventually};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_login_outlasts_tokens_and_restarts_until_log_out() {
    let mut cluster = Cluster::start(1, &["--bcrypt-cost=4", "--auth-token-ttl=2"]).await;
    enable_authentication(&cluster).await;
    let cookie = ConsoleVisitor::logged_in(&cluster.members[0], "root").await.cookie;
    tokio::time::sleep(Duration::from_millis(2100)).await;
    cluster.members[0].kill();
    cluster.members[0].start();
    cluster.wait_ready().await;
    let member = &cluster.members[0];
    let mut root = ConsoleVisitor::at(member);
    root.cookie.clone_from(&cookie);
    assert_eq!(root.get("keys").await.status, 200);

    let (name, ticket) = cookie.split_once('=').expect("a cookie");
    let api = member.http("GET", "/v1/services", &[format!("authorization: Bearer {ticket}")], "").await;
    assert!(api.expect("it answers").starts_with("HTTP/1.1 401"), "only the console accepts a ticket");
    let mut other = ConsoleVisitor::at(member);
    for at in [10, 30, 50, ticket.len() - 5] {
        let letter = if &ticket[at..=at] == "A" { "B" } else { "A" };
        other.cookie = format!("{name}={}{letter}{}", &ticket[..at], &ticket[at + 1..]);
        assert_eq!(other.get("keys").await.status, 401, "changed at {at}");
    }

    let second = ConsoleVisitor::logged_in(member, "root").await;
    assert!(root.post("logout", "").await.header("set-cookie").ends_with("Max-Age=0"));
    assert_eq!(root.get("keys").await.status, 401, "a copy of the cookie has ended, too");
    assert_eq!(second.get("keys").await.status, 200, "other logins go on");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_login_ends_unless_its_cookie_is_renewed() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4", "--console-login-ttl=8"]).await;
    enable_authentication(&cluster).await;
    let member = &cluster.members[0];
    let mut browser = ConsoleVisitor::logged_in(member, "root").await;
    let mut first = ConsoleVisitor::at(member);
    first.cookie.clone_from(&browser.cookie);
    eventually("the first cookie ends", async || {
        // A cookie that is very young is not renewed.
        let renewed = browser.get("renew").await.cookie();
        if !renewed.is_empty() {
            browser.cookie = renewed;
        }
        first.get("renew").await.status == 401
    })
    .await;
    assert_eq!(browser.get("keys").await.status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cookie_may_have_an_ordinary_token() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    enable_authentication(&cluster).await;
    let member = &cluster.members[0];
    let mut browser = ConsoleVisitor::logged_in(member, "root").await;
    let response = member.http_post("/v3/auth/authenticate", r#"{"name":"app","password":"app"}"#).await;
    let response = response.expect("it answers");
    let token =
        response.split(r#""token":""#).nth(1).and_then(|rest| rest.split('"').next()).expect("a token");
    browser.cookie = format!("{}={token}", browser.cookie.split('=').next().unwrap_or_default());
    assert!(browser.get("keys").await.body.contains("<bdi>app</bdi>"), "members of 0.3 set such cookies");
}
