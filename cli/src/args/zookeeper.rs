//! Arguments of `oarlock zookeeper`.

use clap::{Args, Subcommand};
use std::path::PathBuf;

/// Verbs for the move from ZooKeeper, and back.
#[derive(Debug, Subcommand)]
pub enum ZooKeeperVerb {
    /// Convert the files of stopped ZooKeeper servers into a snapshot, and translate their settings.
    ///
    /// Keeps data, ACLs, versions, sequence counters, times and zxids. Leaves out sessions, ephemeral znodes and
    /// the contents of /zookeeper. Only reads ZooKeeper's files, and needs no cluster. Give the result to
    /// `oarlock snapshot restore`. Names each setting, ACL and limit that will behave differently.
    Import {
        /// The files to convert.
        #[command(flatten)]
        files: ZooKeeperFilesArgs,
        /// The snapshot file to create.
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
        /// The settings to translate.
        #[command(flatten)]
        settings: ZooKeeperSettingsArgs,
    },
    /// Compare every znode in ZooKeeper's files with a running server.
    ///
    /// The server may be Oarlock or ZooKeeper. Ephemeral znodes, emptied containers and expired TTL znodes may be
    /// missing. Ends with exit code 4 if anything else differs, or cannot be read.
    Verify {
        /// The files to compare.
        #[command(flatten)]
        files: ZooKeeperFilesArgs,
        /// Address of the server's port for ZooKeeper's clients. Separate several servers by commas.
        #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', required_unless_present = "way_back")]
        server: Vec<String>,
        /// Fail unless the old ZooKeeper servers at these addresses, separated by commas, have stopped.
        #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', conflicts_with = "way_back")]
        stopped: Vec<String>,
        /// Check an export, before you stop Oarlock: Oarlock is frozen, and the export has all its writes. With --server,
        /// before clients use ZooKeeper: Oarlock has stopped, and ZooKeeper has the export's znodes.
        #[arg(long)]
        way_back: bool,
        /// The port has TLS. --cacert and --cert apply, and the certificate names the user.
        #[arg(long)]
        secure: bool,
        /// File with the password of the user `super`, who can read every znode. For a super user of another name,
        /// add --super-user.
        #[arg(long, value_name = "FILE")]
        super_password_file: Option<PathBuf>,
        /// Name of the super user.
        #[arg(long, value_name = "NAME", default_value = "super", requires = "super_password_file")]
        super_user: String,
    },
    /// Stop all writes and expiries in Oarlock, so that a snapshot for `export` has every write.
    ///
    /// This stops the writes of keys, too, and lasts through restarts. ZooKeeper's clients can no longer connect.
    /// It is the same as `oarlock etcd freeze --oarlock`.
    Freeze {
        /// End the freeze. Never do that once ZooKeeper has taken writes.
        #[arg(long)]
        undo: bool,
        /// End it also without the file *.verified of a checked export, which --undo looks for in the current directory.
        #[arg(long, requires = "undo")]
        force: bool,
    },
    /// Convert a snapshot of Oarlock into a dataDir from which ZooKeeper starts.
    ///
    /// Keeps data, ACLs, versions, sequence counters, times and zxids. Leaves out sessions and ephemeral znodes. Run
    /// `freeze` before you save the snapshot, or later writes are lost. `verify` compares the result with ZooKeeper.
    Export {
        /// The file of `oarlock snapshot save`; `-` reads standard input.
        snapshot: PathBuf,
        /// The directory in which to create `version-2`.
        #[arg(long, value_name = "DIR")]
        to: PathBuf,
        /// Leave out what ZooKeeper cannot hold, such as keys and users. Without this flag, the export lists it and fails.
        #[arg(long)]
        drop_unsupported: bool,
    },
}

/// The settings of one server.
#[derive(Debug, Args)]
pub struct ZooKeeperSettingsArgs {
    /// The zoo.cfg or zookeeper.properties of one server.
    #[arg(long, value_name = "FILE")]
    pub zoo_cfg: Option<PathBuf>,
    /// The options of its JVM: a copy of /proc/PID/cmdline, its line of `ps axww`, java.env, or a systemd unit.
    #[arg(long, value_name = "FILE", requires = "zoo_cfg")]
    pub jvm_options: Option<PathBuf>,
    /// Its JAAS file, with the SASL users or the Kerberos principal.
    #[arg(long, value_name = "FILE", requires = "zoo_cfg")]
    pub jaas: Option<PathBuf>,
    /// Write Oarlock's settings to DIR/zookeeper.toml, and passwords to files beside it that only you can read.
    #[arg(long, value_name = "DIR", requires = "zoo_cfg")]
    pub settings_to: Option<PathBuf>,
}

/// The files of an ensemble.
#[derive(Debug, Args)]
pub struct ZooKeeperFilesArgs {
    /// One directory for each server, with copies of its dataDir and dataLogDir. The newest server is used.
    #[arg(required = true, value_name = "DIR")]
    pub directories: Vec<PathBuf>,
    /// Accept a tree that does not have the digest in ZooKeeper's files.
    #[arg(long)]
    pub ignore_digest: bool,
    /// Accept logs without a snapshot, which a young server of 3.4 has. If it had one, its znodes are lost.
    #[arg(long)]
    pub allow_no_snapshot: bool,
}
