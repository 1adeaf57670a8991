//! Test clients for the end-to-end tests of this package. [`oarlock_test_cluster`] starts the members.
//!
//! | module | holds |
//! | --- | --- |
//! | [`pools`] | members of shard pools |
//! | [`documentation`] | runs the commands of the documentation |
//! | [`installation`] | the installation that the manual recommends, as a fixture |

pub mod documentation;
mod endpoints;
mod etcd_watch;
mod held_cluster;
pub mod installation;
mod load;
pub mod pools;
mod writer;

pub use endpoints::ClusterEndpoints;
pub use etcd_watch::{EtcdWatch, describe};
pub use held_cluster::start_held_at_level;
pub use load::Load;
pub use oarlock_test_cluster::root;
pub use writer::{Writer, detail, put, read};

/// Number of entries after which members compare the digests of their states. `tests/white_box` compares this constant
/// and the next two with the server's code.
pub const DIGEST_EVERY: u64 = 1024;
/// Release level of a cluster in which all members have this release.
pub const LEVEL: u64 = 6;
/// Release level of a cluster in which a member has the previous release.
pub const PREVIOUS_LEVEL: u64 = 5;
