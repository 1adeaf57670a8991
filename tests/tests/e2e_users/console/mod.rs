//! Tests the web console of real members over plain HTTP. `tests/console/run.py` tests it in a browser.

mod actions;
mod answers;
mod guards;
mod logins;
mod pages;
mod permissions;
mod proxy;
mod visitor;
mod znodes;

use oarlock_client::{Client, Credentials};
use oarlock_test_cluster::{Cluster, Oarlock, PATIENCE};
use std::process::Child;

const MAIN_PAGES: [&str; 9] =
    ["", "keys", "znodes", "locks", "sessions", "pools", "services", "work", "access"];
/// Record of a call with an unknown outcome, and the record that lists it as open.
const UNKNOWN_CALL: &str = "{\"state\":\"unknown\",\"why\":\"timeout\"}\n";
const OPEN_CALL: &str = r#"{"method":"POST","path":"/pay","at":1,"why":"timeout"}"#;

/// A command that runs until the test ends.
struct ConsoleClient(Child);

impl ConsoleClient {
    fn start(oarlock: &Oarlock, arguments: &[&str]) -> Self {
        Self(oarlock.start(&mut oarlock.command(arguments)))
    }
}

impl Drop for ConsoleClient {
    fn drop(&mut self) {
        // The command may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Connects as a user, whose password is its name; without a login if the name is empty.
async fn connect(cluster: &Cluster, user: &str) -> Client {
    let builder = Client::builder().deadline(PATIENCE);
    let builder =
        if user.is_empty() { builder } else { builder.credentials(Credentials::password(user, user)) };
    builder.connect(cluster.endpoints()).await.expect("the cluster serves")
}

/// Turns authentication on. `app` and `reader` have rights below `/app/`; the other users have the role of their name.
async fn enable_authentication(cluster: &Cluster) {
    let oarlock = Oarlock::new(&cluster.endpoints());
    for (role, right) in [("app", "readwrite"), ("reader", "read")] {
        oarlock.text(&["auth", "add-role", role]);
        oarlock.text(&["auth", "grant", role, right, "/app/", "--prefix"]);
    }
    for user in ["root", "operator", "auditor", "backup", "app", "reader"] {
        let file = cluster.directory().join("password");
        std::fs::write(&file, user).expect("a temporary file");
        oarlock.text(&["auth", "add", user, "--role", user, "--new-password-file", &file.to_string_lossy()]);
    }
    oarlock.text(&["auth", "enable"]);
}
