//! Credentials of a member that joins a cluster with authentication.

use oarlock_base::config::Joiner;
use oarlock_proto::etcd::etcdserverpb::{AuthenticateRequest, auth_client::AuthClient};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

/// Token for the requests of a member that joins; `None` if authentication is off.
pub(super) struct JoinCredentials(Option<AsciiMetadataValue>);

impl JoinCredentials {
    /// Logs in, if authentication is on.
    ///
    /// # Errors
    /// The member refuses the user, or a file cannot be read.
    pub(super) async fn of(joiner: Option<&Joiner>, member: &Channel) -> Result<Self, Status> {
        let bad =
            |what: &str, why: String| Status::invalid_argument(format!("the {what} cannot be used: {why}"));
        let token = match joiner {
            None => return Ok(Self(None)),
            Some(Joiner::Token(token)) => token.read().map_err(|why| bad("token", why))?,
            Some(Joiner::User { name, password }) => {
                let password = password.read().map_err(|why| bad("password", why))?;
                match log_in(member, name, password).await? {
                    Some(token) => token,
                    None => return Ok(Self(None)),
                }
            }
        };
        let token =
            token.trim().parse().map_err(|_| bad("token", "it has characters that no token has".into()))?;
        Ok(Self(Some(token)))
    }

    /// Creates a request that contains the token.
    pub(super) fn authorize<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.0 {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }
}

/// Exchanges name and password for a token; `None` while authentication is off.
async fn log_in(member: &Channel, name: &str, password: String) -> Result<Option<String>, Status> {
    let request = AuthenticateRequest { name: name.to_owned(), password };
    match AuthClient::new(member.clone()).authenticate(request).await {
        Ok(answer) => Ok(Some(answer.into_inner().token)),
        Err(status) => match status.code() {
            Code::FailedPrecondition if status.message().ends_with("authentication is not enabled") => {
                Ok(None)
            }
            Code::InvalidArgument => Err(Status::permission_denied(format!(
                "it does not know the user {name:?} with this password"
            ))),
            _ => Err(status),
        },
    }
}
