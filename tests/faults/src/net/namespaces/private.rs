//! Creates private network and mount namespaces for the test program. They end with the program, even if it is killed.

use super::netlink;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{getegid, geteuid};
use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::process::Command;
use thiserror::Error;

const NAMESPACE: &str = "/proc/thread-self/ns/net";

/// Explanation of what the machine lacks, why it matters, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct MissingRequirement(pub String);

/// Proof that a thread has private network and mount namespaces. Threads and processes that this thread starts later
/// are in them, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrivateNamespaces {
    network: u64,
}

impl PrivateNamespaces {
    /// Returns whether this thread is in the private network.
    pub(super) fn is_here(self) -> io::Result<bool> {
        Ok(std::fs::metadata(NAMESPACE)?.ino() == self.network)
    }
}

/// Moves this thread into private network and mount namespaces, with only the loopback interface and no connection to
/// other machines. `main` calls this first, so that all threads are in the namespaces; a test calls it on a thread of
/// its own.
///
/// Without root, the thread also moves into a new user namespace as its root. That works only while the process has a
/// single thread.
///
/// # Errors
/// If the machine does not allow that.
pub fn enter_private() -> Result<PrivateNamespaces, MissingRequirement> {
    let mut flags = CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS;
    let (user, group) = (geteuid(), getegid());
    if !user.is_root() {
        flags |= CloneFlags::CLONE_NEWUSER;
    }
    unshare(flags).map_err(|error| lacking_namespaces(&error.to_string()))?;
    let settled = || -> io::Result<PrivateNamespaces> {
        if !user.is_root() {
            std::fs::write("/proc/self/setgroups", "deny")?;
            std::fs::write("/proc/self/uid_map", format!("0 {user} 1"))?;
            std::fs::write("/proc/self/gid_map", format!("0 {group} 1"))?;
        }
        let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
        mount(None::<&str>, "/", None::<&str>, private, None::<&str>)?;
        netlink::up("lo")?;
        Ok(PrivateNamespaces { network: std::fs::metadata(NAMESPACE)?.ino() })
    };
    settled().map_err(|error| lacking_namespaces(&error.to_string()))
}

/// Moves this thread into another private network.
pub(super) fn leave_network() -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNET)?;
    netlink::up("lo")
}

/// Checks whether one of several threads, such as that of a test, can [enter](enter_private) private namespaces.
///
/// # Errors
/// The user is not root.
pub fn probe_for_thread() -> Result<(), MissingRequirement> {
    if geteuid().is_root() {
        return Ok(());
    }
    Err(MissingRequirement("only root can give namespaces to one thread of several".to_owned()))
}

/// Checks whether this machine allows a network for each node. Changes nothing.
///
/// # Errors
/// A sentence that says what is missing.
pub fn probe() -> Result<(), MissingRequirement> {
    OpenOptions::new().read(true).write(true).open("/dev/net/tun").map_err(|error| {
        MissingRequirement(format!(
            "/dev/net/tun cannot be opened ({error}), so packets between nodes cannot be held, lost or \
             reordered: run as root, or `modprobe tun`, or start the container with --device \
             /dev/net/tun; else the network is that of proxies"
        ))
    })?;
    if geteuid().is_root() {
        return std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS)
                .map_err(|error| lacking_namespaces(&error.to_string()))
        })
        .join()
        .expect("a system call does not panic");
    }
    let tried =
        Command::new("unshare").args(["--user", "--map-root-user", "--net", "--mount", "true"]).output();
    match tried {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(lacking_namespaces(String::from_utf8_lossy(&output.stderr).trim())),
        Err(error) => Err(MissingRequirement(format!(
            "unshare cannot be run ({error}), so it is not known whether this machine has namespaces: \
             install util-linux"
        ))),
    }
}

fn lacking_namespaces(error: &str) -> MissingRequirement {
    let limit = std::fs::read_to_string("/proc/sys/user/max_net_namespaces").unwrap_or_default();
    let hint = if limit.trim() == "0" {
        "set the sysctl user.max_net_namespaces above 0"
    } else if geteuid().is_root() {
        "start the container with --cap-add SYS_ADMIN --cap-add NET_ADMIN"
    } else {
        "run as root, or allow user namespaces (sysctl kernel.unprivileged_userns_clone=1 or \
         kernel.apparmor_restrict_unprivileged_userns=0)"
    };
    MissingRequirement(format!(
        "this machine does not allow network and mount namespaces ({error}), so nodes cannot have networks \
         and disks of their own: {hint}; else the network is that of proxies"
    ))
}
