//! Test clients for the end-to-end tests of this package. [`oarlock_test_cluster`] starts the members.
//!
//! | module | holds |
//! | --- | --- |
//! | [`pools`] | members of shard pools |
//! | [`shards`] | history of the owners of shards, and checks of this history |
//! | [`documentation`] | runs the commands of the documentation |
//! | [`installation`] | the installation that the manual recommends, as a fixture |

use std::path::PathBuf;

mod delaying_proxy;
pub mod documentation;
mod endpoints;
mod etcd_watch;
pub mod installation;
mod load;
pub mod pools;
mod recording_proxy;
pub mod shards;
mod writer;

pub use delaying_proxy::DelayingProxy;
pub use endpoints::ClusterEndpoints;
pub use etcd_watch::{EtcdWatch, describe};
pub use load::Load;
pub use recording_proxy::RecordingProxy;
pub use writer::{Writer, detail, put, read};

/// Number of entries after which members compare the digests of their states. `tests/white_box` compares this constant
/// and the next two with the server's code.
pub const DIGEST_EVERY: u64 = 1024;
/// Release level of a cluster in which all members have this release.
pub const LEVEL: u64 = 5;
/// Release level of a cluster in which a member has the previous release.
pub const PREVIOUS_LEVEL: u64 = 4;

/// Returns the root directory of the checkout.
///
/// # Panics
/// If the program was not started by cargo.
pub fn root() -> PathBuf {
    // Read at run time, because several checkouts may share compiled tests.
    let package = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo names the directory of the package");
    let package = PathBuf::from(package).canonicalize().expect("the package is there");
    let root = package.ancestors().find(|directory| directory.join("Cargo.lock").is_file());
    root.expect("the package is in a workspace").to_owned()
}
