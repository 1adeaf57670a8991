//! Tests what doctor says about clients' certificates and unfinished changes, and what such a client says itself.

use super::doctor::wait_for_doctor;
use super::groups::Background;
use oarlock_client::Client;
use oarlock_test_cluster::{Certificates, Cluster, DEFAULT_ELECTIONS, Oarlock, eventually};
use serde_json::Value;
use std::fs::{self, File};
use std::process::Command;

/// Signs the key of `app` again, for a time from a year ago until `$1`. Only `openssl ca` can choose the start.
const BACKDATE: &str = r#"
printf '[ca]\ndefault_ca=c\n[c]\ndatabase=index\nserial=serial\npolicy=p\nx509_extensions=e\n' >config
printf '[p]\ncommonName=supplied\n[e]\nextendedKeyUsage=clientAuth\n' >>config
: >index; echo 01 >serial
at() { date -u -d "$1" +%Y%m%d%H%M%SZ; }
openssl req -new -key user-app.key -subj /CN=app -out request
openssl ca -batch -notext -config config -cert ca.crt -keyfile ca.key -md sha256 -outdir . -in request \
  -startdate "$(at '1 year ago')" -enddate "$(at "$1")" -out user-app.crt
"#;

fn backdate(certificates: &Certificates, end: &str) {
    let ran =
        Command::new("sh").args(["-ec", BACKDATE, "sh", end]).current_dir(certificates.file("")).output();
    let ran = ran.expect("every system has sh");
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
}

fn login(certificates: &Certificates, user: &str) -> Vec<String> {
    let certificate = format!("user-{user}.crt");
    let key = format!("user-{user}.key");
    certificates.flags(&[("--cacert", "ca.crt"), ("--cert", &certificate), ("--cert-key", &key)])
}

fn texts(flags: &[String]) -> Vec<&str> {
    flags.iter().map(String::as_str).collect()
}

/// Returns the sentence of a finding, even if that has not lasted long enough to count.
fn says<'a>(result: &'a Value, code: &str) -> Option<&'a str> {
    let mut all = ["findings", "pending"].into_iter().filter_map(|list| result[list].as_array()).flatten();
    all.find(|finding| finding["code"] == code)?["says"].as_str()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn doctor_names_a_clients_old_certificate_and_an_unfinished_replacement() {
    const ENDS: &str = "client-certificate-ends";
    let certificates = Certificates::make(&["app", "me"]);
    backdate(&certificates, "84 hours");
    let flags = [certificates.of_all(), vec![DEFAULT_ELECTIONS.to_owned()]].concat();
    let mut cluster = Cluster::start(3, &texts(&flags)).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let login = login(&certificates, "me");
    let login = texts(&login);
    let connect = async |member: usize| {
        let builder = Client::builder().tls(certificates.tls("app"));
        let client = builder.connect([cluster.members[member].client_url()]).await.expect("it is valid");
        client.get("/k").await.expect("it may read");
        client
    };

    let old_connection = connect(0).await;
    let (_, result) = wait_for_doctor(&oarlock, &login, |result| says(result, ENDS).is_some()).await;
    assert_eq!(
        says(&result, ENDS),
        Some(r#"Clients need new certificates: "app" at 127.0.0.1 (ends in 3 days)."#)
    );

    // The old connection stays open, and another member sees the new certificate.
    certificates.add(&["--user", "app"]);
    let new_connection = connect(1).await;
    wait_for_doctor(&oarlock, &login, |result| says(result, ENDS).is_none()).await;
    drop((old_connection, new_connection));

    let name = result["members"][2]["name"].as_str().expect("a name");
    cluster.members[2].kill();
    let replace = [&["member", "replace", name], &login[..]].concat();
    eventually("the member is replaced", async || oarlock.run(&replace).code == 0).await;
    let is_missing = |result: &Value| says(result, "member-missing").is_some_and(|says| says.contains(name));
    wait_for_doctor(&oarlock, &login, is_missing).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_names_its_expired_certificate() {
    let certificates = Certificates::make(&["app"]);
    backdate(&certificates, "1 hour ago");
    let cluster = Cluster::start(1, &texts(&certificates.of_all())).await;
    certificates
        .put("agent.toml", "[[service]]\nname = 'web'\ninstance = '1'\naddress = '127.0.0.1'\nport = 80\n");

    let mut command =
        Oarlock::new(&cluster.endpoints()).command(&["agent", "--config", &certificates.path("agent.toml")]);
    command
        .args(login(&certificates, "app"))
        .stderr(File::create(certificates.file("log")).expect("created"));
    let _agent = Background(command.spawn().expect("it starts"));
    let has_warned = async || {
        fs::read_to_string(certificates.file("log")).is_ok_and(|log| log.contains("user-app.crt expired at"))
    };
    eventually("the agent names the cause", has_warned).await;
}
