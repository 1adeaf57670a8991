//! Tests the REST API with curl, over TLS and HTTP/2, for users with few permissions.

use oarlock_test_cluster::{Certificates, Cluster, Oarlock, wait_for_line};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn curl_has_the_permissions_of_its_user_and_is_audited() {
    let files = Certificates::make(&["root", "app", "other"]);
    let mut flags = files.of_all();
    flags.extend([format!("--audit-log={}", files.path("audit.log")), "--audit-keys=/app/".to_owned()]);
    let cluster = Cluster::start(1, &flags.iter().map(String::as_str).collect::<Vec<_>>()).await;
    cluster.wait_risen().await;
    let as_root = |line: &str| {
        let mut command = Oarlock::new(&cluster.endpoints()).command(&line.split(' ').collect::<Vec<_>>());
        command.env("OARLOCK_CACERT", files.file("ca.crt")).env("OARLOCK_CERT", files.file("user-root.crt"));
        let output = command.env("OARLOCK_CERT_KEY", files.file("user-root.key")).output().expect("it runs");
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    for line in [
        "auth add root --role root --no-password",
        "auth add-role app",
        "auth grant app readwrite /app/ --prefix",
        "auth grant app write deploy --kind lock",
        "auth add app --role app --no-password",
        "auth add other --role app --no-password",
        "auth enable",
    ] {
        as_root(line);
    }
    let curl = |user: &str, request: &str, further: &[&str], status: &str| {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let url = format!("{}/v1/{path}", cluster.members[0].client_url());
        let output =
            files.curl(Some(user), &[&["-w", " %{http_code}", "-X", method, &url], further].concat());
        let body = output.strip_suffix(status).unwrap_or_else(|| panic!("{request} by {user}: {output}"));
        body.trim_end().to_owned()
    };

    curl("app", "PUT kv//app/k", &["-d", "v"], "200");
    assert_eq!(curl("other", "GET kv//app/k", &[], "200"), "v");
    assert!(as_root("history /app/k --output json").contains("\"app\""));
    curl("app", "PUT kv//secret", &["-d", "v"], "403");
    curl("app", "POST locks/backup", &[], "403");
    curl("app", "POST elections/deploy", &[], "403");

    // The permission to write is enough for a lock. A token and an idempotency key belong to their user.
    let key = ["-H", "Idempotency-Key: one key for both users"];
    let token = curl("app", "POST locks/deploy?ttl=1h", &key, "200");
    assert_eq!(curl("app", "POST locks/deploy?ttl=1h", &key, "200"), token);
    curl("other", "POST locks/deploy?ttl=1h&wait=50ms", &key, "409");
    for method in ["PUT", "DELETE"] {
        curl("other", &format!("{method} locks/deploy?token={token}"), &[], "403");
        curl("app", &format!("{method} locks/deploy?token={token}"), &[], "200");
    }
    curl("app", &format!("DELETE locks/deploy?token={token}"), &[], "200");

    let audit = files.file("audit.log");
    wait_for_line(&audit, &["\"app\"", "\"put\"", "/app/k", "\"done\""]).await;
    wait_for_line(&audit, &["\"app\"", "\"put\"", "/secret", "\"refused\""]).await;
    wait_for_line(&audit, &["\"app\"", "\"acquire\"", "backup", "\"refused\"", "127.0.0.1"]).await;
}
