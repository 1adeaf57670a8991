//! Users, certificates and members with which the permissions of all calls are tested.

mod answer;
mod ask;
mod routes;

pub use answer::{Answer, PermissionVerdict};
pub use ask::{Door, application_path, methods, path};
pub use routes::{leads_to, routes};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use oarlock_client::Tls;
use oarlock_proto::etcd::authpb::{Permission, permission::Type};
use oarlock_proto::etcd::etcdserverpb::{self as pb, auth_client::AuthClient};
use oarlock_proto::v1::{self, sessions_client::SessionsClient};
use oarlock_test_cluster::{Certificates, Cluster, MemberProcess, NEVER, PATIENCE};
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// Enables authentication: `root` has all permissions, `app` those below `/app/`, and `gone` is deleted after its
/// login.
pub struct Operator {
    pub auth: AuthClient<Channel>,
}

impl Operator {
    pub async fn of(member: &MemberProcess) -> Self {
        let mut auth = AuthClient::new(member.channel().await.expect("it listens"));
        for name in ["root", "app", "gone"] {
            let user =
                pb::AuthUserAddRequest { name: name.into(), password: name.into(), ..Default::default() };
            auth.user_add(user).await.expect("a user is added");
        }
        auth.role_add(pb::AuthRoleAddRequest { name: "app".into() }).await.expect("a role is added");
        let (key, range_end) = ("/app/".into(), "/app0".into());
        let perm = Some(Permission { perm_type: Type::Readwrite.into(), key, range_end });
        let grant = pb::AuthRoleGrantPermissionRequest { name: "app".into(), perm };
        auth.role_grant_permission(grant).await.expect("a permission is granted");
        for name in ["root", "app"] {
            let grant = pb::AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
            auth.user_grant_role(grant).await.expect("a role is granted");
        }
        auth.auth_enable(pb::AuthEnableRequest {}).await.expect("there is a root");
        Self { auth }
    }

    pub async fn try_log_in(&self, name: &str) -> Result<String, Status> {
        let user = pb::AuthenticateRequest { name: name.into(), password: name.into() };
        self.auth.clone().authenticate(user).await.map(|answer| answer.into_inner().token)
    }

    pub async fn log_in(&self, name: &str) -> String {
        self.try_log_in(name).await.expect("the right password")
    }

    pub async fn as_root<T>(&self, message: T) -> Request<T> {
        signed(message, Some(&self.log_in("root").await))
    }
}

pub fn signed<T>(message: T, token: Option<&str>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token {
        request.metadata_mut().insert("token", token.parse().expect("a token is ASCII"));
    }
    request
}

/// Returns a request for a watch of one key.
pub fn watch_of(key: &'static str) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest { key: key.into(), ..Default::default() };
    pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) }
}

/// Way in which callers prove their identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// A token, in clear text.
    Token,
    /// The client certificate of the connection.
    Certificate,
    /// A token, over a connection with root's certificate. The token must decide.
    Both,
}

/// A caller, by the name of its user. `nobody` has no user, and the user `gone` is deleted.
pub struct Caller {
    pub name: &'static str,
    pub tls: Option<Tls>,
    pub token: Option<String>,
}

impl Caller {
    /// Returns whether the caller has a token or a certificate of this cluster.
    pub fn shows_something(&self) -> bool {
        self.tls.is_some() || self.token.is_some()
    }
}

/// A member with these users, the key `/secret`, and a session of root that owns this key.
pub struct Scene {
    pub cluster: Cluster,
    pub session: String,
    /// Secret of the session, in base64.
    pub secret: String,
    /// Time after which a call counts as unanswered.
    pub answer_timeout: Duration,
    operator: Operator,
    certificates: Certificates,
    proof: Proof,
    /// Token of the user `gone`.
    gone: String,
}

impl Scene {
    /// Returns the URL scheme between members.
    pub fn scheme(&self) -> &'static str {
        if self.proof == Proof::Token { "http" } else { "https" }
    }

    pub async fn set(proof: Proof) -> Self {
        let certificates = Certificates::make(&["nobody", "gone", "app", "root"]);
        let mut flags = vec!["--bcrypt-cost=4".to_owned()];
        if proof != Proof::Token {
            flags.extend(certificates.of_all());
        }
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let cluster = Cluster::start(1, &flags).await;
        let mut operator = Operator::of(&cluster.members[0]).await;
        let gone = operator.log_in("gone").await;
        let delete = operator.as_root(pb::AuthUserDeleteRequest { name: "gone".into() }).await;
        operator.auth.user_delete(delete).await.expect("root may");
        let channel = cluster.members[0].channel().await.expect("it listens");
        let open = v1::OpenSessionRequest { timeout_ms: NEVER.as_millis() as u64, ..Default::default() };
        let open = operator.as_root(open).await;
        let opened = SessionsClient::new(channel.clone()).open(open).await.expect("root may").into_inner();
        let lease = opened.session.try_into().expect("a session is a lease, too");
        let put = pb::PutRequest { key: "/secret".into(), lease, ..Default::default() };
        let put = operator.as_root(put).await;
        pb::kv_client::KvClient::new(channel).put(put).await.expect("root may");
        Self {
            cluster,
            session: lease.to_string(),
            secret: STANDARD.encode(opened.secret),
            answer_timeout: PATIENCE,
            operator,
            certificates,
            proof,
            gone,
        }
    }

    /// Returns a caller with a new token, because tokens may expire in the middle of a test.
    pub async fn caller(&self, name: &'static str) -> Caller {
        let token = match name {
            _ if self.proof == Proof::Certificate => None,
            "nobody" => None,
            "gone" => Some(self.gone.clone()),
            name => self.operator.try_log_in(name).await.ok(),
        };
        let tls = match self.proof {
            Proof::Token => None,
            Proof::Certificate => Some(self.certificates.tls(name)),
            // Without a token, the certificate names the user.
            Proof::Both if token.is_none() => Some(self.certificates.tls(name)),
            Proof::Both => Some(self.certificates.tls("root")),
        };
        Caller { name, tls, token }
    }
}
