//! Identity of this process: the cluster and the member that it belongs to.

use super::first_start::{refuse_etcd_directory, refuse_lost_data, refuse_reused_id};
use super::force_new_cluster::force_new_cluster;
use super::join_credentials::JoinCredentials;
use super::site_orders::carry_out_orders;
use super::stop_note::refuse_stopped;
use super::{MemberStartError, local_without_identity};
use crate::core::initial_cluster::InitialCluster;
use crate::core::log_format::{member_from_proto, member_to_proto};
use crate::shell::peer::probe::probe;
use crate::storage::data_dir::{DataDir, DirectoryMarker, DirectoryOwner};
use crate::storage::dir_changes::sync_parent;
use crate::storage::{StorageError, io_error};
use hyper_util::rt::TokioIo;
use oarlock_base::config::{ClusterStart, Config, Founders, Joiner, Url, texts};
use oarlock_base::net::dial::Dialer;
use oarlock_proto::unstable::log::Membership;
use oarlock_proto::v1;
use oarlock_proto::v1::cluster_client::ClusterClient;
use oarlock_tls::Tls;
use oarlock_types::MemberId;
use oarlock_types::command::ClusterMember;
use oarlock_types::site::SiteId;
use prost::Message;
use slog::{Logger, info, warn};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tonic::transport::Channel;
use tower::service_fn;

/// Number of attempts to reach the cluster, with a pause in between. The members may just be starting.
pub(super) const ATTEMPTS: u32 = 60;
pub(super) const PAUSE: Duration = Duration::from_secs(1);
/// Timeout of one request to the cluster.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Origin of the identity of this process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IdentitySource {
    /// The member founds the cluster with others.
    Founder(InitialCluster),
    /// The member was added to a running cluster and has no data yet.
    Newcomer,
    /// The member has run before; its data directory has the identity.
    Returning,
}

/// Identity of this process, and the members to connect to first.
#[derive(Clone, Debug)]
pub struct MemberIdentity {
    /// Ids of the cluster and the member, and the member's name.
    pub owner: DirectoryOwner,
    /// Members for the first connections, until the list in the state can be read.
    pub members: Vec<ClusterMember>,
    /// Origin of the identity.
    pub source: IdentitySource,
}

impl MemberIdentity {
    /// Reads the identity from the data directory, or obtains a new one as configured.
    ///
    /// # Errors
    /// The directory is damaged, or the cluster does not respond or refuses this member.
    pub async fn find(
        config: &Config,
        version: &'static str,
        logger: &Logger,
    ) -> Result<Self, MemberStartError> {
        refuse_etcd_directory(&config.data_dir)?;
        carry_out_orders(config, logger)?;
        force_new_cluster(config, version, logger).await?;
        refuse_stopped(&config.data_dir)?;
        if let Some(marker) = DataDir::read_marker(&config.data_dir)? {
            return Self::returning(config, &marker);
        }
        let newcomer = match &config.start {
            ClusterStart::New { token, members } => {
                let identity = Self::founder(config, token, members)?;
                refuse_lost_data(config, &identity.owner, members, version, logger).await?;
                return Ok(identity);
            }
            ClusterStart::AlreadyStarted => {
                let what = format!("{} was there a moment ago and is gone", config.data_dir.display());
                return Err(MemberStartError::not_joined(what));
            }
            ClusterStart::Existing { members } => {
                Self::find_added_member(config, members, version, logger).await?
            }
            ClusterStart::Invited(token) => Self::join_with_invitation(config, token, logger).await?,
            ClusterStart::Join { endpoint, joiner } => {
                Self::join(config, endpoint, joiner.as_ref(), logger).await?
            }
        };
        refuse_reused_id(config, &newcomer, version, logger).await?;
        Ok(newcomer)
    }

    /// Returns whether this member is listed with a version, which only the member itself publishes.
    pub(super) fn has_published(&self) -> bool {
        self.members
            .iter()
            .any(|member| member.node.get() == self.owner.member_id && !member.version.is_empty())
    }

    /// Returns the identity that the data directory contains.
    pub(super) fn returning(config: &Config, marker: &DirectoryMarker) -> Result<Self, MemberStartError> {
        let owner = directory_owner(config, marker.cluster_id, MemberId(marker.member_id));
        let members = read_first_members(&config.data_dir)?;
        Ok(Self { owner, members, source: IdentitySource::Returning })
    }

    fn founder(config: &Config, token: &str, founders: &Founders) -> Result<Self, MemberStartError> {
        let founding = InitialCluster::new(token, founders);
        let own = founding.id_of(&config.name).ok_or_else(|| {
            MemberStartError::not_joined(format!("--initial-cluster has no member {:?}", config.name))
        })?;
        Ok(Self {
            owner: directory_owner(config, founding.cluster_id, own),
            members: founding.members.clone(),
            source: IdentitySource::Founder(founding),
        })
    }

    /// Asks the other members, at their peer addresses, for the id that `member add` has given to this member.
    async fn find_added_member(
        config: &Config,
        founders: &Founders,
        version: &'static str,
        logger: &Logger,
    ) -> Result<Self, MemberStartError> {
        let local = local_without_identity(config, version);
        let others: Vec<&Url> =
            founders.iter().filter(|(name, _)| **name != config.name).flat_map(|(_, urls)| urls).collect();
        let (mut heard, mut last) = (None, String::new());
        for attempt in 1..=ATTEMPTS {
            for url in &others {
                match probe(&local, url).await {
                    Ok(reply) => {
                        let members = reply.members.into_iter().map(member_from_proto).collect();
                        match Self::find_by_peer_urls(config, reply.cluster_id, members) {
                            Some(identity) => return Ok(identity),
                            None => heard = Some((*url).clone()),
                        }
                    }
                    Err(error) => {
                        if attempt == 1 {
                            warn!(logger, "member does not answer"; "url" => %url, "error" => %error);
                        }
                        last = error.to_string();
                    }
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
        let own = texts(&config.addresses.advertise_peer).join(",");
        Err(MemberStartError::not_joined(match heard {
            Some(url) => format!(
                "the cluster at {url} has no member with the peer addresses {own}; run `oarlock member add {} \
                 --peer-urls {own}` first",
                config.name
            ),
            None => format!(
                "none of {} answers: {last}",
                others.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
            ),
        }))
    }

    /// Asks the cluster to add this member, unless the cluster contains it already.
    async fn join(
        config: &Config,
        endpoint: &Url,
        joiner: Option<&Joiner>,
        logger: &Logger,
    ) -> Result<Self, MemberStartError> {
        let mut last = String::new();
        for attempt in 1..=ATTEMPTS {
            match Self::ask_to_join(config, endpoint, joiner).await {
                Ok(identity) => {
                    info!(logger, "added to the cluster"; "id" => %MemberId(identity.owner.member_id));
                    return Ok(identity);
                }
                Err(status) if is_temporary(&status) => {
                    if attempt == 1 {
                        warn!(logger, "cannot join yet"; "endpoint" => %endpoint, "reason" => status.message());
                    }
                    last = status.message().to_owned();
                }
                Err(status) => {
                    let who = if joiner.is_none() && status.code() == tonic::Code::PermissionDenied {
                        "; say as whom to join with --user and --password-file"
                    } else {
                        ""
                    };
                    return Err(MemberStartError::not_joined(format!(
                        "{endpoint} refuses: {}{who}",
                        status.message()
                    )));
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
        Err(MemberStartError::not_joined(format!("{endpoint} does not take members in: {last}")))
    }

    async fn ask_to_join(
        config: &Config,
        endpoint: &Url,
        joiner: Option<&Joiner>,
    ) -> Result<Self, tonic::Status> {
        let channel = connect(endpoint, config.tls.client.outgoing()).await?;
        let pass = JoinCredentials::of(joiner, &channel).await?;
        let mut cluster = ClusterClient::new(channel);
        let listed =
            cluster.list_members(pass.authorize(v1::ListMembersRequest::default())).await?.into_inner();
        let members = listed.members.iter().map(listed_member).collect();
        if let Some(identity) = Self::find_by_peer_urls(config, cluster_of(listed.header.as_ref()), members) {
            return Ok(identity);
        }
        let request = v1::AddMemberRequest {
            peer_urls: texts(&config.addresses.advertise_peer),
            name: config.name.clone(),
            ..v1::AddMemberRequest::default()
        };
        let added = cluster.add_member(pass.authorize(request)).await?.into_inner();
        let members = added.members.iter().map(listed_member).collect();
        Self::find_by_peer_urls(config, cluster_of(added.header.as_ref()), members).ok_or_else(|| {
            tonic::Status::unavailable("the member was added, but is not among the members yet")
        })
    }

    /// Returns the identity of the member that has the peer addresses of this process.
    pub(super) fn find_by_peer_urls(
        config: &Config,
        cluster_id: u64,
        members: Vec<ClusterMember>,
    ) -> Option<Self> {
        let mut own = texts(&config.addresses.advertise_peer);
        own.sort();
        let found = members.iter().find(|member| {
            let mut urls = member.peer_urls.clone();
            urls.sort();
            urls == own
        })?;
        let owner = directory_owner(config, cluster_id, found.node);
        Some(Self { owner, members, source: IdentitySource::Newcomer })
    }
}

/// Opens a connection to a member's address for clients.
///
/// # Errors
/// The member does not respond, or one side does not accept the other side's certificate.
pub(super) async fn connect(endpoint: &Url, tls: Tls) -> Result<Channel, tonic::Status> {
    let unavailable = |error: tonic::transport::Error| tonic::Status::unavailable(error.to_string());
    let dialer = Dialer::new(tls.protocols(&["h2"]));
    let url = endpoint.clone();
    let connect = service_fn(move |_| {
        let (dialer, url) = (dialer.clone(), url.clone());
        async move { dialer.dial(&[url]).await.map(TokioIo::new) }
    });
    tonic::transport::Endpoint::from_shared(endpoint.to_string())
        .map_err(unavailable)?
        .connect_timeout(REQUEST_TIMEOUT)
        .timeout(REQUEST_TIMEOUT)
        .connect_with_connector(connect)
        .await
        .map_err(unavailable)
}

/// Stores the members to connect to at the next start, until the list in the state can be read.
///
/// # Errors
/// Errors of the file system.
pub(super) fn write_first_members(members: &[ClusterMember], data_dir: &Path) -> Result<(), StorageError> {
    let path = first_members_path(data_dir);
    let put = members.iter().map(member_to_proto).collect();
    let seats = Membership { put, ..Membership::default() };

    // On a full disk, a write in place would leave an empty list.
    let draft = path.with_extension("tmp");
    let written = std::fs::write(&draft, seats.encode_to_vec())
        .and_then(|()| std::fs::File::open(&draft)?.sync_all())
        .and_then(|()| std::fs::rename(&draft, &path));
    written.map_err(|error| io_error("write", &path, error))?;
    sync_parent(&path)
}

/// Replaces that list if ids or peer addresses have changed. A member without a state knows none, and keeps its list.
///
/// # Errors
/// Errors of the file system.
pub fn update_first_members(members: &[ClusterMember], data_dir: &Path) -> Result<(), StorageError> {
    let addresses = |all: &[ClusterMember]| -> BTreeMap<_, _> {
        all.iter().map(|member| (member.node, member.peer_urls.clone())).collect()
    };
    if members.is_empty() || addresses(members) == addresses(&read_first_members(data_dir)?) {
        return Ok(());
    }
    write_first_members(members, data_dir)
}

fn read_first_members(data_dir: &Path) -> Result<Vec<ClusterMember>, StorageError> {
    let path = first_members_path(data_dir);
    match std::fs::read(&path) {
        // The list is only used for the first connections, because the state contains the members, too. A member that
        // was restored from a saved state has no such file at first.
        Ok(bytes) => {
            let seats = Membership::decode(&*bytes).unwrap_or_default();
            Ok(seats.put.into_iter().map(member_from_proto).collect())
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(source) => Err(StorageError::Io { action: "read", path, source }),
    }
}

fn first_members_path(data_dir: &Path) -> PathBuf {
    data_dir.join("member").join("first-members")
}

fn directory_owner(config: &Config, cluster_id: u64, node: MemberId) -> DirectoryOwner {
    DirectoryOwner { cluster_id, member_id: node.get(), name: config.name.clone() }
}

pub(super) fn cluster_of(header: Option<&v1::Header>) -> u64 {
    header.map_or(0, |header| header.cluster_id)
}

/// Returns true if the same request may succeed later.
pub(super) fn is_temporary(status: &tonic::Status) -> bool {
    use tonic::Code::{
        Aborted, Cancelled, DeadlineExceeded, FailedPrecondition, ResourceExhausted, Unavailable, Unknown,
    };
    matches!(
        status.code(),
        Aborted
            | Cancelled
            | DeadlineExceeded
            | FailedPrecondition
            | ResourceExhausted
            | Unavailable
            | Unknown
    )
}

pub(super) fn listed_member(member: &v1::Member) -> ClusterMember {
    ClusterMember {
        node: MemberId(member.id),
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        learner: member.learner,
        // The reply does not contain this, and a member that joins does not need it.
        stay_learner: false,
        version: member.version.clone(),
        site: SiteId(0),
    }
}
