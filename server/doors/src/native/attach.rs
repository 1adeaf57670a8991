//! Attaching a session to a stream, also after a failover.

use super::door::NativeDoor;
use super::errors;
use super::session::{keep_alive, session_with_secret};
use oarlock_node::core::request::Refusal;
use oarlock_node::core::sites::SiteStatus;
use oarlock_proto::v1;
use oarlock_types::site::{SiteRecord, Timeline};
use oarlock_types::{Revision, SessionId};
use std::sync::Arc;

/// Attaches the session that `hello` names.
pub async fn attach(door: &NativeDoor, hello: &v1::Hello) -> Result<v1::Welcome, v1::Error> {
    let (session, seen) = (SessionId(hello.attach), Revision(hello.seen_revision));
    let status = door.handle().site_status();
    if [0, door.origin()].contains(&hello.origin) {
        refuse_later_timeline(door, &status, Timeline::of(seen)).await?;
    }
    let (info, valid_for, record) = tokio::join!(
        session_with_secret(door, session, &hello.secret),
        keep_alive(door, session),
        current_record(door, &status)
    );
    let record = record?;
    // This comes first, because a session that was opened in the lost part does not exist.
    if record.is_lost(seen) {
        return Err(rewound(seen));
    }
    let info = info?;
    // During the pause a session may read and write keys, but it gets no promise.
    let valid_for_ms = if record.is_paused() { valid_for.unwrap_or(0) } else { valid_for? };
    Ok(v1::Welcome {
        header: Some(door.header_now()),
        session: session.get(),
        timeout_ms: info.timeout_ms,
        valid_for_ms,
        last_sequence: info.last_sequence,
        ..v1::Welcome::default()
    })
}

/// Sends a session away that has seen a later timeline. Its writes here would be part of a history that has ended.
async fn refuse_later_timeline(
    door: &NativeDoor,
    status: &SiteStatus,
    seen: Timeline,
) -> Result<(), v1::Error> {
    let own = status.order.as_ref().map_or(status.record.timeline, |order| order.timeline);
    if seen <= own {
        return Ok(());
    }
    door.check_login().await?;
    door.handle().hear_of_timeline(seen);
    let why = format!("the session has seen timeline {}, and this member is at timeline {}", seen.0, own.0);
    let refused = door.error(&Refusal::NoLeader);
    Err(v1::Error {
        code: v1::ErrorCode::Unavailable.into(),
        message: format!("{why}; try another"),
        ..refused
    })
}

/// Returns a record that has all failovers before this call. A cluster that never had a second site has none.
async fn current_record(door: &NativeDoor, status: &SiteStatus) -> Result<Arc<SiteRecord>, v1::Error> {
    if status.record.has_several_sites() {
        door.current_site_record().await
    } else {
        Ok(status.record.clone())
    }
}

fn rewound(seen: Revision) -> v1::Error {
    v1::Error {
        code: v1::ErrorCode::SessionNotFound.into(),
        certainty: v1::Certainty::Rejected.into(),
        ..errors::denied(format!("rewound: it has seen revision {seen}, which a failover has lost"))
    }
}
