//! Tests of the choice of endpoints.

use super::*;
use oarlock_tls::Tls;

fn with_tls(tls: Tls) -> ConnectOptions {
    ConnectOptions { tls: Some(tls), ..ConnectOptions::default() }
}

#[test]
fn an_invalid_url_is_named_in_the_error() {
    let error = Endpoints::new(vec!["ftp://x".into()], 0, ConnectOptions::default()).err();
    assert!(matches!(error, Some(Error::Invalid { message }) if message.contains("ftp://x")));
}

#[test]
fn calls_that_saw_the_same_failure_move_on_once() {
    let urls = ["a:1", "b:1", "c:1"].map(String::from).to_vec();
    let endpoints = Endpoints::new(urls, 0, ConnectOptions::default()).expect("valid");
    endpoints.give_up(0);
    endpoints.give_up(0);
    assert_eq!(endpoints.lock().at, 1);
}

#[test]
fn endpoints_that_failed_lately_are_avoided() {
    let urls = ["http://a:1", "http://b:1", "http://c:1"].map(String::from).to_vec();
    let endpoints = Endpoints::new(urls, 0, ConnectOptions::default()).expect("valid");
    endpoints.note_failure("http://b:1");
    assert_eq!(endpoints.url_for_stream(), "http://a:1");
    endpoints.give_up_silent(0);
    assert_eq!(endpoints.url_for_stream(), "http://c:1", "b failed");
    endpoints.note_failure("http://c:1");
    assert_eq!(endpoints.url_for_stream(), "http://b:1", "it failed first");
    endpoints.give_up(2);
    assert_eq!(endpoints.url_for_stream(), "http://a:1");
}

#[test]
fn the_endpoint_in_use_stays_when_others_are_reported() {
    let urls = ["a:1", "b:1"].map(String::from).to_vec();
    let endpoints = Endpoints::new(urls, 1, ConnectOptions::default()).expect("valid");
    endpoints.add_reported(["c:1", "b:1", "d:1"].map(String::from).to_vec());
    assert_eq!(endpoints.lock().at, 1);
    assert_eq!(endpoints.urls(), ["http://a:1", "http://b:1", "http://c:1", "http://d:1"]);
}

#[test]
fn a_text_may_contain_a_list_and_each_endpoint_is_listed_once() {
    for words in
        [vec!["a:1, b:1"], vec!["http://a:1/,,b:1,a:1\r\n"], vec!["a:1 b:1", " "], vec!["a:1", "http://b:1"]]
    {
        let words = words.into_iter().map(String::from).collect();
        assert_eq!(
            Endpoints::new(words, 0, ConnectOptions::default()).expect("valid").urls(),
            ["http://a:1", "http://b:1"]
        );
    }
    assert!(matches!(
        Endpoints::new(vec![" ,".into()], 0, ConnectOptions::default()).err(),
        Some(Error::Invalid { .. })
    ));
}

#[test]
fn reported_urls_without_tls_are_ignored_if_all_others_use_it() {
    let tls = with_tls(Tls::new().without_verification());
    let known = |options: &ConnectOptions, given: &str| {
        let endpoints = Endpoints::new(vec![given.into()], 0, options.clone()).expect("valid");
        endpoints.add_reported(["http://b:1", "https://c:1"].map(String::from).to_vec());
        endpoints.urls()
    };
    assert_eq!(known(&tls, "a:1"), ["https://a:1", "https://c:1"]);
    assert_eq!(known(&ConnectOptions::default(), "https://a:1"), ["https://a:1", "https://c:1"]);
    assert_eq!(known(&ConnectOptions::default(), "a:1"), ["http://a:1", "http://b:1", "https://c:1"]);
    let missing = with_tls(Tls::new().authorities("/no/such.crt"));
    let error = Endpoints::new(vec!["a:1".into()], 0, missing).err();
    assert!(matches!(error, Some(Error::Invalid { message }) if message.contains("/no/such.crt")));
}

#[test]
fn an_unreachable_discovered_address_is_followed_by_a_given_one() {
    let endpoints = Endpoints::new(vec!["balancer:1".into()], 0, ConnectOptions::default()).expect("valid");
    endpoints.add_reported(["a:1", "b:1"].map(String::from).to_vec());
    let fail = |_| {
        let url = endpoints.url_for_stream();
        assert!(endpoints.note_attempt(&url, Err(crate::calls::not_sent("refused"))).is_err());
        url["http://".len()..url.len() - 2].to_owned()
    };
    assert_eq!([0; 6].map(fail), ["balancer", "a", "balancer", "b", "balancer", "a"]);
}

#[tokio::test]
async fn a_thousand_watches_share_their_attempts_to_connect() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let client = crate::Client::builder().connect_lazy([listener.local_addr().expect("bound").to_string()]);
    let client = client.expect("a URL");
    let begun = Instant::now();
    let _watches: Vec<_> = (0..1_000).map(|_| client.watch("/key").start()).collect();

    // An attempt connects twice if its first connection ends before the request. So these follow six pauses or more.
    for _ in 0..14 {
        drop(listener.accept().await.expect("a connection"));
    }
    assert!(begun.elapsed() >= Duration::from_millis(600), "they took {:?}", begun.elapsed());
}

#[test]
fn a_lineage_may_have_any_case_but_must_be_whole() {
    assert_eq!(parse_lineage(&format!("{}\r\n", "A".repeat(32))).ok(), Some("a".repeat(32)));
    assert!(parse_lineage("abc").is_err() && parse_lineage(&"g".repeat(32)).is_err());
}

#[test]
fn an_operator_hears_the_latest_timeline_of_the_most_frequent_cluster() {
    use operator::EndpointStanding::{Accepted, LeftBehind, Outvoted};
    let member = |lineage: &str, origin, timeline| binding::ClusterIdentity {
        lineage: lineage.to_owned(),
        origin,
        timeline,
        cluster_id: origin + timeline,
        has_leader: true,
        ..Default::default()
    };
    let own = member("a", 10, 0);
    let successor = member("a", 10, 1);
    let foreign = member("b", 20, 5);
    let restored = member("a", 30, 5);
    let at_level_4 = member("", 10, 0);
    let foreign_at_level_4 = member("", 20, 0);
    let unidentified = member("", 0, 0);

    for (shown, expected) in [
        (vec![&own], vec![Accepted]),
        (vec![&own, &foreign], vec![Outvoted, Outvoted]),
        (vec![&own, &own, &foreign], vec![Accepted, Accepted, Outvoted]),
        (vec![&own, &own, &successor], vec![LeftBehind, LeftBehind, Accepted]),
        (vec![&own, &own, &restored], vec![Accepted; 3]),
        (vec![&at_level_4, &at_level_4, &successor], vec![LeftBehind, LeftBehind, Accepted]),
        (vec![&at_level_4, &at_level_4, &foreign_at_level_4], vec![Accepted, Accepted, Outvoted]),
        (vec![&unidentified, &unidentified, &successor], vec![Accepted; 3]),
    ] {
        let urls = ["http://a:1", "http://b:1", "http://c:1"].map(String::from);
        let endpoints = Endpoints::new(urls.to_vec(), 0, ConnectOptions::default()).expect("valid");
        endpoints.lock().identities.extend(urls.iter().cloned().zip(shown.iter().copied().cloned()));
        let found: Vec<_> = urls[..shown.len()].iter().map(|url| endpoints.standing(url)).collect();
        assert_eq!(found, expected, "{shown:?}");
    }
}
