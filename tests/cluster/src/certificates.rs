//! Certificates for clusters that speak TLS.

use crate::{Cluster, Oarlock};
use oarlock_client::{Client, Tls};
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

/// A directory with the certificates of a CA, of the members, and of users.
pub struct Certificates(TempDir);

impl Certificates {
    /// Creates a CA, a certificate for all members, and one for each of `users`.
    pub fn make(users: &[&str]) -> Self {
        let certificates = Self(tempfile::tempdir().expect("a temporary directory"));
        certificates.add_all(users);
        certificates
    }

    fn add_all(&self, users: &[&str]) {
        let users = users.iter().flat_map(|user| ["--user", user]);
        self.add(&["--member", "all=127.0.0.1"].into_iter().chain(users).collect::<Vec<_>>());
    }

    /// Runs `oarlock certs make` with these flags.
    pub fn add(&self, flags: &[&str]) {
        Oarlock::new(&[]).text(&[&["certs", "make", &self.directory()], flags].concat());
    }

    /// Adds a user's certificate to the revocation list.
    pub fn revoke(&self, user: &str) {
        Oarlock::new(&[]).text(&["certs", "revoke", &self.directory(), "--user", user]);
    }

    fn directory(&self) -> String {
        self.0.path().display().to_string()
    }

    /// Creates a new CA with certificates for the same keys. The revocation list is copied.
    pub fn renewed(&self, users: &[&str]) -> Self {
        let next = Self(tempfile::tempdir().expect("a temporary directory"));
        for entry in std::fs::read_dir(self.0.path()).expect("it is there").flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if !name.starts_with("ca.") {
                std::fs::copy(entry.path(), next.file(&name)).expect("it can be written");
            }
        }
        next.add_all(users);
        next
    }

    /// Replaces a file in one step, so that programs never read a part of it.
    pub fn put(&self, name: &str, text: &str) {
        let new = self.file(&format!("{name}.new"));
        std::fs::write(&new, text).expect("it can be written");
        std::fs::rename(new, self.file(name)).expect("it can be replaced");
    }

    /// Returns the content of a file.
    pub fn text(&self, name: &str) -> String {
        std::fs::read_to_string(self.file(name)).expect("it can be read")
    }

    /// Returns the path of a file.
    pub fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns the path of a file as text, for a flag.
    pub fn path(&self, name: &str) -> String {
        self.file(name).display().to_string()
    }

    /// Returns the flags of a member for TLS between members.
    pub fn of_peers(&self) -> Vec<String> {
        self.flags(&[
            ("--peer-cert-file", "member-all.crt"),
            ("--peer-key-file", "member-all.key"),
            ("--peer-trusted-ca-file", "ca.crt"),
        ])
    }

    /// Returns the flags of a member for TLS on all connections. Clients need no certificate.
    pub fn of_member(&self) -> Vec<String> {
        let mut flags = self.flags(&[("--cert-file", "member-all.crt"), ("--key-file", "member-all.key")]);
        flags.extend(self.of_peers());
        flags
    }

    /// Returns the flags of a member for TLS on all connections. Clients must present a certificate, which identifies
    /// their user.
    pub fn of_all(&self) -> Vec<String> {
        let mut flags = self.of_member();
        flags.extend(self.flags(&[("--trusted-ca-file", "ca.crt")]));
        flags.push("--client-cert-auth=true".into());
        flags
    }

    /// Returns flags whose values are paths of certificate files. Each pair has a flag and a file's name.
    pub fn flags(&self, files: &[(&str, &str)]) -> Vec<String> {
        files.iter().flat_map(|(flag, file)| [(*flag).to_owned(), self.path(file)]).collect()
    }

    /// Returns a user's TLS settings.
    pub fn tls(&self, user: &str) -> Tls {
        let (certificate, key) =
            (self.file(&format!("user-{user}.crt")), self.file(&format!("user-{user}.key")));
        Tls::new().authorities(self.file("ca.crt")).certificate(certificate, key)
    }

    /// Connects a client with a user's certificate.
    ///
    /// # Errors
    /// The error of the client.
    pub async fn client(&self, user: &str, cluster: &Cluster) -> oarlock_client::Result<Client> {
        Client::builder().tls(self.tls(user)).connect(cluster.endpoints()).await
    }

    /// Runs `curl` with these arguments, and with the certificate of `user`, if given. Returns all of its output.
    pub fn curl(&self, user: Option<&str>, arguments: &[&str]) -> String {
        let mut command = Command::new("curl");
        command
            .args(["-sS", "-m", &crate::PATIENCE.as_secs().to_string(), "--noproxy", "*", "--cacert"])
            .arg(self.file("ca.crt"));
        if let Some(user) = user {
            command.arg("--cert").arg(self.file(&format!("user-{user}.crt")));
            command.arg("--key").arg(self.file(&format!("user-{user}.key")));
        }
        let output = command.args(arguments).output().expect("curl is there");
        format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
    }
}
