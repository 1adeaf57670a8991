//! Things that last until the runner leaves them: ephemeral keys, registrations and members of pools.

use crate::connection::DriverConnection;
use crate::protocol::{CallFailure, CallOutcome, DriverCall};
use crate::shards::DriverPoolMember;
use bytes::Bytes;
use oarlock_client::registry::{Instance, Registration};
use oarlock_client::{Error, Session, compare, op};
use serde_json::json;
use std::sync::Arc;
use tokio::sync::Mutex;

pub enum DriverMembership {
    Key(Arc<DriverEphemeralKey>),
    Instance(Registration),
    Pool(DriverPoolMember),
}

impl DriverMembership {
    pub async fn ephemeral(connection: &Arc<DriverConnection>, call: &DriverCall) -> CallOutcome<Self> {
        let key = call.bytes("key")?;
        let value = call.bytes("value")?;
        let session = loop {
            let session = connection.session().await?;
            let written = session.put_ephemeral(key.clone(), value.clone()).await.map_err(Into::into);
            if !connection.discard_lost_session(&written).await {
                break written.map(|_| session)?;
            }
        };
        let key = Arc::new(DriverEphemeralKey {
            key,
            value,
            owner: Mutex::new(Some(session.id())),
            connection: connection.clone(),
        });
        tokio::spawn(key.clone().keep(session));
        Ok(Self::Key(key))
    }

    pub async fn register(connection: &DriverConnection, call: &DriverCall) -> CallOutcome<Self> {
        let record = Instance::new(call.text("address")?, call.field("port")?);
        let register =
            connection.client.registry().register(call.text("service")?, call.text("instance")?, record);
        Ok(Self::Instance(register.timeout(connection.session_timeout).start().await?))
    }

    pub async fn set_health(&self, call: &DriverCall) -> CallOutcome {
        let Self::Instance(registration) = self else {
            return Err(CallFailure::driver("only a registration has a health"));
        };
        registration.set_health(call.field("health")?, "").await?;
        Ok(json!({}))
    }

    pub async fn leave(&self) -> CallOutcome {
        match self {
            Self::Key(key) => key.delete().await?,
            Self::Instance(registration) => registration.leave().await?,
            Self::Pool(member) => member.drain().await?,
        }
        Ok(json!({}))
    }

    /// Ends the membership at once, because the client is closed.
    pub async fn abandon(&self) -> CallOutcome<()> {
        match self {
            Self::Key(_) => Ok(()), // it ends with the driver's session
            Self::Instance(registration) => Ok(registration.leave().await?),
            Self::Pool(member) => member.leave().await,
        }
    }
}

/// Ephemeral key that the driver writes again under each new session.
pub struct DriverEphemeralKey {
    connection: Arc<DriverConnection>,
    key: Bytes,
    value: Bytes,
    /// The session that wrote the key last; `None` after `leave`. Locked during a write.
    owner: Mutex<Option<u64>>,
}

impl DriverEphemeralKey {
    async fn keep(self: Arc<Self>, mut session: Session) -> CallOutcome<()> {
        while session.lost().await.is_some() {
            session = self.connection.session_after_outage().await?;
            let mut owner = self.owner.lock().await;
            let Some(owner) = owner.as_mut() else { break };
            *owner = session.id();
            // The key went with the lost session. If it exists, it belongs to somebody else.
            let absent = compare::version(self.key.clone()).eq(0_u64);
            let put = op::put_owned(self.key.clone(), self.value.clone(), session.id());
            match session.txn().when(absent).then(put).await {
                // After `Unknown`, the session continues to try.
                Ok(_) | Err(Error::Unknown { .. } | Error::SessionLost { .. }) => {}
                Err(error) => eprintln!("cannot write an ephemeral key again: {error}"),
            }
        }
        Ok(())
    }

    /// Deletes the key, unless somebody else owns it.
    async fn delete(&self) -> CallOutcome<()> {
        let Some(owner) = self.owner.lock().await.take() else { return Ok(()) };
        let is_own = compare::owner(self.key.clone()).eq(owner);
        self.connection.client.txn().when(is_own).then(op::delete(self.key.clone())).await?;
        Ok(())
    }
}
