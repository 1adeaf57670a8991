//! Joining with an invitation. The new member trusts only the certificate authority that the invitation names, and
//! sends the invitation's secret to no other server.

use super::MemberStartError;
use super::member_identity::{
    ATTEMPTS, MemberIdentity, PAUSE, cluster_of, connect, is_temporary, listed_member,
};
use oarlock_base::config::{Config, JoinToken, Url, sha256, texts};
use oarlock_proto::v1;
use oarlock_proto::v1::cluster_client::ClusterClient;
use oarlock_tls::Tls;
use oarlock_types::MemberId;
use slog::{Logger, info, warn};
use tonic::{Code, Status};

impl MemberIdentity {
    /// Asks the cluster that issued the invitation to add this member.
    pub(super) async fn join_with_invitation(
        config: &Config,
        token: &JoinToken,
        logger: &Logger,
    ) -> Result<Self, MemberStartError> {
        let mut last = String::new();
        for attempt in 1..=ATTEMPTS {
            let mut strangers = 0;
            for url in &token.client_urls {
                match Self::present_invitation(config, token, url).await {
                    Ok(identity) => {
                        info!(logger, "added to the cluster"; "id" => %MemberId(identity.owner.member_id));
                        return Ok(identity);
                    }
                    Err(status) if is_temporary(&status) => {
                        if attempt == 1 {
                            warn!(logger, "cannot join yet"; "endpoint" => %url, "reason" => status.message());
                        }
                        last = format!("{url}: {}", status.message());
                    }
                    // Another URL may still belong to a member of the right cluster.
                    Err(status) if status.code() == Code::Unauthenticated => {
                        strangers += 1;
                        last = format!("{url}: {}", status.message());
                    }
                    Err(status) => {
                        return Err(MemberStartError::not_joined(format!(
                            "{url} refuses: {}",
                            status.message()
                        )));
                    }
                }
            }
            if strangers == token.client_urls.len() {
                return Err(MemberStartError::not_joined(last));
            }
            tokio::time::sleep(PAUSE).await;
        }
        let urls = texts(&token.client_urls).join(", ");
        Err(MemberStartError::not_joined(format!("none of {urls} takes it in; last heard of {last}")))
    }

    /// Presents the invitation to one member.
    async fn present_invitation(config: &Config, token: &JoinToken, url: &Url) -> Result<Self, Status> {
        let tls = config.tls.client.outgoing();
        let tls = match &token.authority {
            Some(hash) if url.is_secure() => trusting_authority(tls, hash, url).await?,
            Some(_) | None => tls,
        };
        let request = v1::JoinRequest {
            cluster_id: token.cluster_id,
            secret: token.secret.0.to_vec().into(),
            name: config.name.clone(),
            peer_urls: texts(&config.addresses.advertise_peer),
        };
        let joined = ClusterClient::new(connect(url, tls).await?).join(request).await?.into_inner();
        let members = joined.members.iter().map(listed_member).collect();
        Self::find_by_peer_urls(config, cluster_of(joined.header.as_ref()), members)
            .ok_or_else(|| Status::unavailable("the member was added, but is not among the members yet"))
    }
}

/// Changes `tls` to trust only the certificate authority with this hash. Requests the authority's certificate over an
/// unverified connection, which is safe because only the right certificate has this hash.
async fn trusting_authority(tls: Tls, hash: &[u8; 32], url: &Url) -> Result<Tls, Status> {
    let anybody = connect(url, tls.clone().without_verification()).await?;
    let shown = ClusterClient::new(anybody).get_authority(v1::GetAuthorityRequest {}).await?;
    let certificate = shown.into_inner().certificate;
    if sha256(&certificate) == *hash {
        return Ok(tls.authority(certificate.to_vec()));
    }
    Err(Status::unauthenticated(
        "its certificate is of another authority than the invitation says. Somebody may be in between; if the \
         cluster's certificates were replaced since, make another invitation with `oarlock member invite`",
    ))
}
