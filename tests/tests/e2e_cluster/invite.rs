//! Tests members that join with an invitation, or are refused, with real processes.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use oarlock_proto::etcd::etcdserverpb::{self as pb, auth_client::AuthClient};
use oarlock_proto::unstable::peer::JoinToken;
use oarlock_test_cluster::{
    Certificates, Cluster, CommandOutput, Oarlock, Polling, binary, eventually, free_ports, wait_for_line,
};
use prost::Message;
use sha2::{Digest, Sha256};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// A cluster of one member that issues invitations, and the command line of its operator.
struct Host {
    cluster: Cluster,
    certificates: Option<Certificates>,
}

impl Host {
    /// Starts a cluster with TLS for clients and members, authentication and an audit log.
    async fn secure() -> Self {
        let certificates = Certificates::make(&[]);
        let mut flags = certificates.of_member();
        flags.extend([
            "--bcrypt-cost=4".to_owned(),
            format!("--audit-log={}", certificates.path("audit.log")),
        ]);
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let cluster = Cluster::start(1, &flags).await;
        let host = Self { cluster, certificates: Some(certificates) };
        let mut auth = AuthClient::new(host.cluster.members[0].channel().await.expect("it listens"));
        let root =
            pb::AuthUserAddRequest { name: "root".into(), password: "pw".into(), ..Default::default() };
        auth.user_add(root).await.expect("a user is added");
        let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
        auth.user_grant_role(grant).await.expect("the role is there");
        auth.auth_enable(pb::AuthEnableRequest {}).await.expect("there is a root");
        host
    }

    async fn plain() -> Self {
        Self { cluster: Cluster::start(1, &[]).await, certificates: None }
    }

    fn run(&self, arguments: &[&str]) -> CommandOutput {
        let mut command = Oarlock::new(&self.cluster.endpoints()).command(arguments);
        if let Some(certificates) = &self.certificates {
            command.env("OARLOCK_CACERT", certificates.file("ca.crt")).env("OARLOCK_USER", "root:pw");
        }
        command.output().expect("oarlock is built before the tests run (make test)").into()
    }

    fn text(&self, arguments: &[&str]) -> String {
        let ran = self.run(arguments);
        assert_eq!(ran.code, 0, "{arguments:?}: {ran:?}");
        ran.out.trim().to_owned()
    }

    fn newcomer(&self) -> Newcomer {
        let scheme = if self.certificates.is_some() { "https" } else { "http" };
        let urls = free_ports(2).into_iter().map(|port| format!("{scheme}://127.0.0.1:{port}"));
        let [client_url, peer_url] = urls.collect::<Vec<_>>().try_into().expect("two");
        let directory = tempfile::tempdir().expect("a temporary directory");
        let flags = self.certificates.as_ref().map_or_else(Vec::new, Certificates::of_member);
        Newcomer { directory, client_url, peer_url, flags, process: None }
    }

    /// Returns the kind, for example `voter`, and the id of the member with this name.
    fn member(&self, name: &str) -> Option<(String, String)> {
        let members: serde_json::Value =
            serde_json::from_str(&self.text(&["member", "ls", "--output", "json"])).expect("JSON");
        let member = members.as_array()?.iter().find(|member| member["name"] == name)?;
        Some((member["kind"].as_str()?.to_owned(), member["id"].as_str()?.to_owned()))
    }

    async fn becomes_voter(&self, name: &str) {
        eventually(&format!("{name} is a voter"), async || {
            self.member(name).is_some_and(|(kind, _)| kind == "voter")
        })
        .await;
    }
}

/// A machine on which a member is to join. Dropping it kills the member.
struct Newcomer {
    directory: TempDir,
    client_url: String,
    peer_url: String,
    flags: Vec<String>,
    process: Option<Child>,
}

impl Newcomer {
    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.file("log")).unwrap_or_default()
    }

    /// Starts the member with this invitation, as the manual describes. Flags in `more` override the default ones.
    fn start(&mut self, invitation: &str, more: &[&str]) {
        std::fs::write(self.file("invitation"), invitation).expect("written");
        let log = std::fs::File::create(self.file("log")).expect("the directory is writable");
        let process = Command::new(binary("oarlockd"))
            .arg("--join-token-file")
            .arg(self.file("invitation"))
            .arg("--data-dir")
            .arg(self.file("data"))
            .args(["--listen-client-urls", &self.client_url, "--log-segment-bytes", "4194304"])
            .args(&self.flags)
            .args(more)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn();
        self.process = Some(process.expect("oarlockd is built before the tests run (make test)"));
    }

    async fn serves(&self) {
        wait_for_line(self.file("log").as_ref(), &["serving clients"]).await;
    }

    /// Waits until the member exits by itself with this code, and returns its log.
    async fn ends(&mut self, code: i32) -> String {
        let mut polling = Polling::start();
        loop {
            if let Some(status) =
                self.process.as_mut().expect("it was started").try_wait().expect("our own child")
            {
                assert_eq!(status.code(), Some(code), "{}", self.log());
                return self.log();
            }
            tokio::time::sleep(polling.next_pause(|| format!("it goes on: {}", self.log()))).await;
        }
    }

    /// Starts a member that must be refused, and returns its error.
    async fn refused(&mut self, invitation: &str, more: &[&str]) -> String {
        self.start(invitation, more);
        let said = self.ends(1).await;
        assert!(!self.file("data").join("member").exists(), "it has become nobody");
        said
    }

    fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill(); // it may have ended by itself
            let _ = process.wait();
        }
    }
}

impl Drop for Newcomer {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Prefix of every invitation.
const HEAD: &str = "oarlock-join-";
/// Length of the checksum at the end of an invitation.
const SUM_BYTES: usize = 4;

/// Parses an invitation as the server prints it: in base64, a message and the beginning of its SHA-256 hash.
fn decoded(invitation: &str) -> JoinToken {
    let text = invitation.strip_prefix(HEAD).expect("an invitation begins so");
    let bytes = URL_SAFE_NO_PAD.decode(text).expect("it is base64");
    JoinToken::decode(&bytes[..bytes.len() - SUM_BYTES]).expect("it holds a message")
}

/// Changes one field of an invitation, and recalculates the checksum.
fn changed(invitation: &str, change: impl FnOnce(&mut JoinToken)) -> String {
    let mut token = decoded(invitation);
    change(&mut token);
    let mut bytes = token.encode_to_vec();
    bytes.extend_from_slice(&Sha256::digest(&bytes)[..SUM_BYTES]);
    format!("{HEAD}{}", URL_SAFE_NO_PAD.encode(bytes))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invited_member_joins_a_secured_cluster_without_a_password() {
    let host = Host::secure().await;
    host.text(&["put", "/k", "v"]);
    let mut new = host.newcomer();
    let invite = ["member", "invite", "n2", "--peer-urls", &new.peer_url];
    let ran = host.run(&invite);
    assert_eq!((ran.code, ran.out.lines().count()), (0, 1), "{ran:?}");
    assert!(ran.err.contains("--join-token-file") && ran.err.contains("certs make"), "{ran:?}");
    let listed = host.text(&["member", "invitations"]);
    assert!(listed.contains("n2") && !listed.contains(ran.out.trim()), "{listed}");

    // Add characters that appear when the invitation is copied from an e-mail.
    new.start(&format!("\u{feff}\r\n  \"{}\"\r\n", ran.out.trim()), &[]);
    new.serves().await;
    host.becomes_voter("n2").await;
    let own = Oarlock::new(std::slice::from_ref(&new.client_url));
    let authority = host.certificates.as_ref().expect("it is secure").path("ca.crt");
    assert_eq!(own.text(&["--cacert", &authority, "--user=root:pw", "get", "/k"]), "v");
    assert!(!host.text(&["member", "invitations"]).contains("n2"));

    // The same command also starts the member again, although the invitation was used. On another machine, the
    // invitation is refused.
    new.stop();
    new.start(&ran.out, &[]);
    new.serves().await;
    let mut thief = host.newcomer();
    let said = thief.refused(&ran.out, &["--listen-peer-urls", &thief.peer_url.clone()]).await;
    assert!(said.contains("the invitation was used") && said.contains("member replace n2"), "{said}");

    // The new member takes the place of its predecessor.
    let successor = host.text(&["member", "replace", "n2"]);
    let gone = new.ends(3).await;
    assert!(gone.contains("removed"), "{gone}");
    std::fs::remove_dir_all(new.file("data")).expect("it was there");
    new.start(&successor, &[]);
    new.serves().await;
    host.becomes_voter("n2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_wrong_invitation_is_refused_with_its_own_sentence() {
    let host = Host::secure().await;
    let mut new = host.newcomer();
    let peer_url = new.peer_url.clone();
    let invite = ["member", "invite", "n2", "--peer-urls", &peer_url];

    let short = host.text(&[&invite[..], &["--valid-for", "1s"]].concat());
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let said = new.refused(&short, &[]).await;
    assert!(said.contains("the invitation expired") && said.contains("member invite n2"), "{said}");

    let first = host.text(&invite);
    let good = host.text(&invite);
    let said = new.refused(&first, &[]).await;
    assert!(said.contains("a newer one took its place"), "{said}");
    let said = new.refused(&good, &["--name", "n3"]).await;
    assert!(said.contains("Start it with --name n2"), "{said}");
    let elsewhere = peer_url.replace("127.0.0.1", "localhost");
    let said = new.refused(&good, &["--initial-advertise-peer-urls", &elsewhere]).await;
    assert!(said.contains(&format!("--initial-advertise-peer-urls {peer_url}")), "{said}");
    let said = new.refused(&changed(&good, |token| token.cluster_id += 1), &[]).await;
    assert!(said.contains("of another cluster"), "{said}");
    let said = new.refused(&changed(&good, |token| token.authority = vec![7; 32].into()), &[]).await;
    assert!(said.contains("of another authority than the invitation says"), "{said}");

    new.start(&good[..good.len() - 3], &[]);
    let said = new.ends(2).await;
    assert!(said.contains("the invitation is damaged"), "{said}");
    new.start("\n", &[]);
    assert!(new.ends(2).await.contains("is empty"), "{}", new.log());

    host.text(&["member", "uninvite", "n2"]);
    let said = new.refused(&good, &[]).await;
    assert!(said.contains("it was withdrawn"), "{said}");
    assert_eq!(host.member("n2"), None, "nobody has joined");
    let audit = host.certificates.as_ref().expect("it is secure").path("audit.log");
    for why in ["expired", "a newer one", "--name n2", "of another cluster"] {
        wait_for_line(audit.as_ref(), &[r#""join""#, why]).await;
    }
    for (arguments, why) in [
        (["member", "uninvite", "n2", "", ""], "no invitation for \"n2\" is open"),
        (["member", "invite", "n1", "--peer-urls", &peer_url], "member replace n1"),
        (["member", "invite", "n2", "--peer-urls", "127.0.0.1"], "http://host:port"),
    ] {
        let arguments: Vec<&str> = arguments.into_iter().filter(|word| !word.is_empty()).collect();
        let ran = host.run(&arguments);
        assert!(ran.code != 0 && ran.err.contains(why), "{arguments:?}: {ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invitation_serves_in_clear_text_too() {
    let host = Host::plain().await;
    let mut new = host.newcomer();
    let invitation = host.text(&["member", "invite", "n2", "--peer-urls", &new.peer_url]);
    let token = decoded(&invitation);
    assert!(token.authority.is_empty() && token.client_urls.iter().all(|url| url.starts_with("http://")));
    new.start(&invitation, &[]);
    new.serves().await;
    host.becomes_voter("n2").await;
    let mut thief = host.newcomer();
    let said = thief.refused(&invitation, &["--listen-peer-urls", &thief.peer_url.clone()]).await;
    assert!(said.contains("the invitation was used"), "{said}");
}
