//! A cluster with TLS and users, and a command line that records which commands were run.

use crate::upgrade::replace;
use oarlock_test_cluster::{
    Certificates, Cluster, CommandOutput, Oarlock, PATIENCE, ServerProcess, free_ports, wait_for_value,
};
use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// The user `root` at a command line. Commands run in the cluster's directory, and are split at spaces.
pub struct HeldLevelOperator {
    pub cluster: Cluster,
    pub certificates: Certificates,
    /// Address at which the first member serves ZooKeeper's clients with TLS.
    pub zookeeper_address: String,
    /// Command lines that have been run.
    pub history: Vec<String>,
}

impl HeldLevelOperator {
    /// Starts three members of the previous release, enables authentication, holds the level, and upgrades all members.
    pub async fn upgrade_with_hold(previous: &Path) -> Self {
        let certificates = Certificates::make(&["root"]);
        let flags = certificates.of_all();
        let flags = Vec::from_iter(flags.iter().map(String::as_str).chain(["--bcrypt-cost=4"]));
        let cluster = Cluster::start_with(previous, 3, &flags).await;

        let zookeeper_address = format!("127.0.0.1:{}", free_ports(1)[0]);
        let listen = format!("--zookeeper-secure-listen={zookeeper_address}");
        let mut operator = Self { cluster, certificates, zookeeper_address, history: Vec::new() };
        operator.write_file("password", "secret");
        operator.run_all(&[
            "auth add root --role root --new-password-file password",
            "auth enable",
            "upgrade hold",
        ]);

        operator.cluster.members[0].options.flags.push(listen);
        for position in 0..3 {
            replace(&mut operator.cluster, position, None).await;
        }
        // Only commands that the new members have answered count.
        operator.history.clear();
        operator
    }

    /// Writes a file into the directory in which commands run.
    pub fn write_file(&self, name: &str, text: &str) {
        std::fs::write(self.cluster.directory().join(name), text).expect("the directory is writable");
    }

    fn command(&mut self, line: &str) -> Command {
        self.history.push(line.to_owned());
        let timeout = format!("--timeout={}s", PATIENCE.as_secs());
        let arguments = Vec::from_iter([timeout.as_str()].into_iter().chain(line.split(' ')));
        let mut command = Oarlock::new(&self.cluster.endpoints()).command(&arguments);
        command
            .current_dir(self.cluster.directory())
            .env("OARLOCK_CACERT", self.certificates.file("ca.crt"))
            .env("OARLOCK_CERT", self.certificates.file("user-root.crt"))
            .env("OARLOCK_CERT_KEY", self.certificates.file("user-root.key"));
        command
    }

    fn output(&mut self, line: &str) -> CommandOutput {
        self.command(line).output().expect("oarlock can be started").into()
    }

    /// Runs a command that must end with this exit code, and returns its output.
    pub fn run_expecting(&mut self, code: i32, line: &str) -> String {
        let output = self.output(line);
        assert_eq!(output.code, code, "{line}: {output:?}");
        output.out.trim().to_owned()
    }

    /// Runs a command that must succeed, and returns its output.
    pub fn run(&mut self, line: &str) -> String {
        self.run_expecting(0, line)
    }

    /// Runs commands that must succeed.
    pub fn run_all(&mut self, lines: &[&str]) {
        for line in lines {
            self.run(line);
        }
    }

    /// Runs a command that must succeed, and returns its JSON document.
    pub fn json(&mut self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --output json"))).expect("one JSON document")
    }

    /// Starts a command that runs until the returned process is dropped.
    pub fn start(&mut self, line: &str) -> ServerProcess {
        let log = self.cluster.directory().join(format!("command-{}.log", self.history.len()));
        let mut process = ServerProcess::new(log);
        process.start(self.command(line), |mut command| command.spawn()).expect("oarlock can be started");
        process
    }

    /// Repeats a command until it succeeds.
    pub async fn retry(&mut self, line: &str) {
        self.wait_for(line, |_| true).await;
    }

    /// Repeats a command until it succeeds with the expected JSON document.
    pub async fn wait_for_json(&mut self, line: &str, is_expected: impl Fn(&Value) -> bool) {
        let is_expected =
            |text: &str| serde_json::from_str(text).is_ok_and(|document| is_expected(&document));
        self.wait_for(&format!("{line} --output json"), is_expected).await;
    }

    /// Repeats a command until it succeeds with the expected output, and returns that output.
    pub async fn wait_for(&mut self, line: &str, is_expected: impl Fn(&str) -> bool) -> String {
        let has_succeeded = |output: &CommandOutput| output.code == 0 && is_expected(&output.out);
        let attempt = async || (line, self.output(line));
        let (_, output) = wait_for_value(attempt, |(_, output)| has_succeeded(output)).await;
        output.out
    }
}
