//! Tests `oarlock render`.

mod attributes;
mod follow;
mod nginx;
mod once;

use oarlock_client::Client;
use oarlock_test_cluster::{Cluster, CommandOutput, Oarlock, PATIENCE, ServerProcess, wait_for_value};
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

/// A cluster, and a directory in which `oarlock render` turns the file `template` into the file `out`.
struct RenderFixture {
    cluster: Cluster,
    client: Client,
    oarlock: Oarlock,
    directory: TempDir,
}

impl RenderFixture {
    async fn start(members: usize) -> Self {
        let cluster = Cluster::start(members, &[]).await;
        let client = Client::builder().deadline(PATIENCE).connect(cluster.endpoints()).await;
        Self {
            client: client.expect("the cluster is ready"),
            oarlock: Oarlock::new(&cluster.endpoints()),
            directory: tempfile::tempdir().expect("a temporary directory"),
            cluster,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns the text of a file, which is empty if the file does not exist.
    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.path(name), content).expect("the directory is writable");
    }

    async fn put(&self, key: &str, value: impl AsRef<[u8]>) {
        self.client.put(key.to_owned(), value.as_ref().to_vec()).await.expect("the cluster takes writes");
    }

    fn command(&self, template: impl AsRef<[u8]>, flags: &[&str]) -> Command {
        self.write("template", template);
        let mut command = self.oarlock.command(&["render", "template", "--to", "out"]);
        command.args(flags).current_dir(self.directory.path());
        command
    }

    fn once(&self, template: impl AsRef<[u8]>, flags: &[&str]) -> CommandOutput {
        self.command(template, flags).arg("--once").output().expect("oarlock starts").into()
    }

    /// Renders a template that must succeed, and returns the file.
    fn rendered(&self, template: impl AsRef<[u8]>) -> String {
        let output = self.once(template, &[]);
        assert_eq!(output.code, 0, "{output:?}");
        self.read("out")
    }

    /// Starts a process that follows changes. Its output goes to the file `log`.
    fn follow(&self, template: &str, flags: &[&str]) -> ServerProcess {
        let mut process = ServerProcess::new(self.path("log"));
        process.start(self.command(template, flags), |mut command| command.spawn()).expect("oarlock starts");
        process
    }

    async fn wait_for(&self, name: &str, is_expected: impl Fn(&str) -> bool) {
        // The log is read for the message of a failure.
        let read = async || (self.read(name), self.read("log"));
        wait_for_value(read, |(text, _)| is_expected(text)).await;
    }
}
