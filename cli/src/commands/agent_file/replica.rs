//! Replicas of services in other languages, as the agent's file describes them.

use super::values::{list, maybe_time};
use crate::args::listen;
use crate::error::CommandError;
use oarlock_client::{Session, Tls};
use oarlock_replicated::{Backend, ServerCertificate, Service};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// A table `[[replica]]`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReplicaOf {
    /// Name of the service.
    pub name: String,
    /// URL of the program that decides the next step.
    pub program: String,
    #[serde(deserialize_with = "list")]
    handlers: Vec<String>,
    /// Version of the program, raised whenever it makes other calls than before.
    #[serde(default = "one")]
    version: u32,
    /// URLs of programs of earlier versions, which finish the requests that they have begun.
    #[serde(default)]
    earlier_programs: BTreeMap<String, String>,
    /// Time that a program gets for its next step.
    #[serde(default, deserialize_with = "maybe_time")]
    program_timeout: Option<Duration>,
    /// TLS settings for programs at `https://…`.
    program_tls: Option<ClientTls>,
    /// Address on which clients reach this replica.
    listen: String,
    /// Certificate for serving clients and other replicas over HTTPS.
    listen_tls: Option<ListenTls>,
    /// TLS settings for requests to other replicas with `listen_tls`.
    replicas_tls: Option<ClientTls>,
    /// URL at which other replicas reach this one, if it differs from `listen`.
    advertise: Option<String>,
    /// Name that this replica keeps over restarts. Default: its address.
    instance: Option<String>,
    /// Number of replicas that all execute everything, with a majority deciding.
    vote: Option<usize>,
    root: Option<String>,
    #[serde(default, deserialize_with = "maybe_time")]
    patience: Option<Duration>,
    /// Services that this service calls.
    #[serde(default)]
    backends: BTreeMap<String, BackendOf>,
}

/// A called service. Its URL stands under one of the first three names, which say what the service does with
/// a call that it has seen before.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct BackendOf {
    shim: Option<String>,
    idempotent: Option<String>,
    plain: Option<String>,
    /// Time for one attempt.
    #[serde(deserialize_with = "maybe_time")]
    reply_timeout: Option<Duration>,
    /// Action if it is unknown whether a call was executed.
    unknown: IfUnknown,
    /// Write `X-Request-Id`, not `x-request-id`.
    title_case_headers: bool,
    /// Header in which the service takes the key of a call, if it is not `Idempotency-Key`.
    key_header: Option<String>,
    tls: Option<ClientTls>,
}

/// Action if it is unknown whether a call was executed.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum IfUnknown {
    /// Report it to the program.
    #[default]
    Tell,
    /// Let the request wait until an operator has settled the call.
    Wait,
}

/// TLS settings for connections to others, with the names of the flags for the cluster.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ClientTls {
    cacert: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    insecure_skip_tls_verify: bool,
}

/// The certificate with which a replica listens.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ListenTls {
    cert: PathBuf,
    key: PathBuf,
    /// Serve only clients with a certificate of this authority.
    client_cacert: Option<PathBuf>,
}

const fn one() -> u32 {
    1
}

impl BackendOf {
    fn backend(&self) -> Result<Backend, String> {
        let backend = match (&self.shim, &self.idempotent, &self.plain) {
            (Some(url), None, None) => Backend::shim(url),
            (None, Some(url), None) => Backend::idempotent(url),
            (None, None, Some(url)) => Backend::plain(url),
            _ => {
                return Err(
                    "it needs its address under one of the names shim, idempotent and plain".to_owned()
                );
            }
        };
        let backend = self.reply_timeout.into_iter().fold(backend, Backend::patience);
        let backend = match self.unknown {
            IfUnknown::Tell => backend,
            IfUnknown::Wait => backend.wait_if_unknown(),
        };
        let backend = if self.title_case_headers { backend.title_case_headers() } else { backend };
        let key_header = self.key_header.as_ref().map(|name| name.parse()).transpose();
        let key_header = key_header.map_err(|_| format!("{:?} is no name of a header", self.key_header))?;
        let backend = key_header.into_iter().fold(backend, Backend::key_header);
        let tls = self.tls.as_ref().map(ClientTls::tls).transpose()?;
        Ok(tls.into_iter().fold(backend, Backend::tls))
    }
}

impl ClientTls {
    fn tls(&self) -> Result<Tls, String> {
        let tls = self.cacert.iter().fold(Tls::new(), Tls::authorities);
        let tls = match (&self.cert, &self.key) {
            (Some(cert), Some(key)) => tls.certificate(cert, key),
            (None, None) => tls,
            _ => return Err("a cert needs its key, and a key its cert".to_owned()),
        };
        let tls = if self.insecure_skip_tls_verify { tls.without_verification() } else { tls };
        tls.check().map_err(|error| error.to_string())?;
        Ok(tls)
    }
}

impl ListenTls {
    pub(super) fn certificate(&self) -> Result<ServerCertificate, String> {
        let certificate = ServerCertificate::new(&self.cert, &self.key);
        let certificate = self.client_cacert.iter().fold(certificate, ServerCertificate::client_authorities);
        certificate.check().map_err(|error| error.to_string())?;
        Ok(certificate)
    }
}

impl ReplicaOf {
    /// Checks everything that can be checked without a cluster.
    pub fn check(&self) -> Result<(), String> {
        let wrong = |why: String| format!("the replica of {:?}: {why}", self.name);
        if self.handlers.is_empty() {
            return Err(wrong("it has no handlers".to_owned()));
        }
        listen(&self.listen).map_err(wrong)?;
        for (version, program) in self.programs().map_err(wrong)? {
            Backend::plain(program)
                .check("program")
                .map_err(|why| wrong(format!("version {version}: {why}")))?;
        }
        for (name, of) in &self.backends {
            let backend = of.backend().map_err(|why| wrong(format!("the backend {name:?}: {why}")))?;
            backend.check(name).map_err(wrong)?;
        }
        let mut others = self.program_tls.iter().chain(&self.replicas_tls);
        others.try_for_each(|tls| tls.tls().map(drop)).map_err(wrong)?;
        self.listen_tls.as_ref().map_or(Ok(()), |tls| tls.certificate().map(drop)).map_err(wrong)
    }

    /// The scheme of this replica's URL.
    pub fn scheme(&self) -> &'static str {
        if self.listen_tls.is_some() { "https" } else { "http" }
    }

    /// URLs of all programs by their versions.
    fn programs(&self) -> Result<BTreeMap<u32, &String>, String> {
        let mut programs = BTreeMap::from([(self.version, &self.program)]);
        for (version, program) in &self.earlier_programs {
            let number = version.parse::<u32>().ok().filter(|number| *number < self.version);
            let number = number.ok_or_else(|| {
                format!(
                    "earlier_programs must name versions below {}, which is the current one, not {version:?}",
                    self.version
                )
            })?;
            programs.insert(number, program);
        }
        Ok(programs)
    }

    /// The service with the settings from the file.
    pub fn service(&self, session: &Session) -> Result<Service, String> {
        let mut service = Service::new(session, &self.name).listen(listen(&self.listen)?);
        for (version, program) in self.programs()? {
            service = self
                .handlers
                .iter()
                .fold(service, |service, handler| service.program(handler, version, program));
        }
        for (name, of) in &self.backends {
            service = service.backend(name, of.backend()?);
        }
        service = self.program_timeout.into_iter().fold(service, Service::programs_patience);
        service = self.advertise.iter().fold(service, Service::advertise);
        service = self.instance.iter().fold(service, Service::instance);
        service = self.root.iter().fold(service, Service::root);
        service = self.vote.into_iter().fold(service, Service::vote);
        service = self.patience.into_iter().fold(service, Service::patience);
        if let Some(tls) = &self.program_tls {
            service = service.programs_tls(tls.tls()?);
        }
        if let Some(tls) = &self.listen_tls {
            // Other replicas may ask for a certificate, so this one shows the certificate with which it
            // listens.
            let own = Tls::new().certificate(&tls.cert, &tls.key);
            service = service.certificate(tls.certificate()?).replicas_tls(own);
        }
        if let Some(tls) = &self.replicas_tls {
            service = service.replicas_tls(tls.tls()?);
        }
        Ok(service)
    }
}

/// Checks all replicas of the file.
pub fn check_replicas(replicas: &[ReplicaOf]) -> Result<(), CommandError> {
    replicas.iter().try_for_each(ReplicaOf::check).map_err(CommandError::Usage)
}
