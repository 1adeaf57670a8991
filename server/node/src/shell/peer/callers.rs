//! Finds out who a caller is, by asking at the address that the state has for its member.
//!
//! A copy of a data directory has the ids of the original, and may have its certificate. Only the address tells the two
//! apart. It is the advertised URL, never the source of a socket or a resolved name, so proxies and DNS change nothing.

use super::handshake::HANDSHAKE_TIMEOUT;
use super::probe::ask;
use super::transport::TransportContext;
use crate::planted_bugs::planted;
use oarlock_base::config::{Url, texts};
use oarlock_proto::unstable::peer::{CallerStanding, Handshake, ProbeReply, handshake::Purpose};
use oarlock_types::MemberId;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Time for which a caller waits for the answer at its member's address, if a second process is likely: the caller has
/// another address, or its member is still connected. Silence admits the caller, so that a moved member gets in.
const SUSPECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The same for other callers. It is short, because a starting member waits only a second for its witnesses.
const USUAL_TIMEOUT: Duration = Duration::from_millis(250);
/// Pause between two attempts to verify a caller that was admitted without.
const PAUSE: Duration = Duration::from_secs(1);

/// Another process than the caller is the member that the caller claims to be.
#[derive(Debug)]
pub(super) struct Twin;

/// Identifies a caller before it is admitted.
pub(super) async fn identify_new(
    shared: &TransportContext,
    caller: &Handshake,
) -> Result<CallerStanding, Twin> {
    let node = MemberId(caller.from);
    let is_at_home = shared.recorded_urls(node).is_some_and(|recorded| is_same(&recorded, caller));
    let timeout = if is_at_home && !shared.has_incoming(node) { USUAL_TIMEOUT } else { SUSPECT_TIMEOUT };
    if !is_at_home {
        shared.inbox.caller_delayed();
    }

    let traffic = shared.traffic.with(node);
    let received_before = traffic.received_frames.load(Relaxed);
    let standing = identify(shared, caller, timeout).await?;

    // A busy member may miss the timeout. But a process has only one connection for messages, so if that of this
    // member has gone on meanwhile, the caller is another process. If those were its last messages, the next call gets in.
    let has_other_spoken = traffic.received_frames.load(Relaxed) != received_before;
    if standing == CallerStanding::Unverified && caller.purpose() == Purpose::Messages && has_other_spoken {
        return Err(Twin);
    }
    Ok(standing)
}

/// Reports each change of an admitted caller's standing, until it is verified. Returns only if it is a twin.
pub(super) async fn verify_later(
    shared: &TransportContext,
    caller: &Handshake,
    mut standing: CallerStanding,
) -> Twin {
    let mut recorded = shared.recorded.subscribe();
    while standing != CallerStanding::Verified {
        match identify(shared, caller, HANDSHAKE_TIMEOUT).await {
            Err(twin) => return twin,
            Ok(found) if found == standing => drop(tokio::time::timeout(PAUSE, recorded.changed()).await),
            Ok(found) => {
                standing = found;
                shared.inbox.caller(MemberId(caller.from), standing);
            }
        }
    }
    std::future::pending().await
}

async fn identify(
    shared: &TransportContext,
    caller: &Handshake,
    timeout: Duration,
) -> Result<CallerStanding, Twin> {
    let node = MemberId(caller.from);
    let Some(recorded) = shared.recorded_urls(node) else {
        return Ok(CallerStanding::Unknown);
    };
    let is_elsewhere = !is_same(&recorded, caller);

    // With stale DNS or a reused IP address, another member may answer. That says as little as silence.
    let answer = tokio::time::timeout(timeout, probe(shared, &recorded)).await.ok().flatten();
    let answer =
        answer.filter(|reply| reply.cluster_id == caller.cluster_id && reply.member_id == caller.from);

    match answer {
        // Processes of release 0.4 all have the id zero, and differ only by their addresses.
        Some(reply) if reply.process == caller.process && reply.peer_urls == caller.peer_urls => {
            return Ok(CallerStanding::Verified);
        }
        Some(_) if planted("twin_accepted") => return Ok(CallerStanding::Unverified),
        // The address is stored, or the twin would count as a moved member while the original restarts.
        Some(reply) if is_elsewhere && reply.peer_urls != caller.peer_urls => {
            shared.inbox.store_twin(node, &caller.peer_urls);
        }
        Some(_) => {}
        None if is_elsewhere && shared.inbox.is_twin(node, &caller.peer_urls) => {}
        None => return Ok(CallerStanding::Unverified),
    }
    shared.inbox.twin_called(node, &caller.peer_urls);
    Err(Twin)
}

async fn probe(shared: &TransportContext, urls: &[Url]) -> Option<ProbeReply> {
    let mut stream = shared.local.dialer.dial(urls).await.ok()?;
    ask(&shared.local, &mut stream).await.ok().map(|(reply, _)| reply)
}

fn is_same(recorded: &[Url], caller: &Handshake) -> bool {
    texts(recorded).iter().any(|url| caller.peer_urls.contains(url))
}
