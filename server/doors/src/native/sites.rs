//! The `Sites` service: status, switchover, failover and return of sites, and waiting until a revision is covered.
//!
//! A failover is ordered while no leader exists, so nothing on its way reads linearizably. The member's own state
//! decides who the caller is and whether it has the role `operator`.

use super::convert::{invalid, outcome, site as convert};
use super::door::NativeDoor;
use super::errors::{self, status};
use crate::auth::AdminAction;
use oarlock_base::net::remote;
use oarlock_node::core::request::{MemberReply, MemberRequest, Refusal, WriteRequest};
use oarlock_node::shell::audit::PendingRecord;
use oarlock_node::shell::runtime::SiteOperations;
use oarlock_proto::v1::{self, sites_server::Sites};
use oarlock_types::audit::AuditedNames;
use oarlock_types::site::{SiteId, SiteOp};
use oarlock_types::{Command, Revision};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

/// Longest time for which `WaitUntilCovered` waits.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Implements the `Sites` service.
pub struct SiteService {
    door: Arc<NativeDoor>,
}

impl SiteService {
    /// Creates the service.
    pub fn new(door: Arc<NativeDoor>) -> Self {
        Self { door }
    }
}

#[tonic::async_trait]
impl Sites for SiteService {
    async fn status(
        &self,
        request: Request<v1::SiteStatusRequest>,
    ) -> Result<Response<v1::SiteStatusResponse>, Status> {
        let door = self.door.admit_without_leader(request.metadata()).await?;
        door.check_login().await.map_err(status)?;
        let handle = door.handle();
        Ok(Response::new(v1::SiteStatusResponse {
            header: Some(v1::Header { revision: handle.revision_now().get(), ..door.header_now() }),
            name: handle.local_member().name.clone(),
            ..convert::status(&handle.status_now(), &handle.aged_site_status())
        }))
    }

    async fn add(
        &self,
        request: Request<v1::AddSiteRequest>,
    ) -> Result<Response<v1::AddSiteResponse>, Status> {
        let door = self.door.admit_without_leader(request.metadata()).await?;
        let name = request.into_inner().name;
        // The first site exists at every release level, so naming it must not need the log.
        if door.site_record().await.map_err(status)?.find(&name).is_some() {
            door.check(AdminAction::AddSite).await.map_err(status)?;
            return Ok(Response::new(v1::AddSiteResponse { header: Some(door.header_now()) }));
        }
        Ok(Response::new(v1::AddSiteResponse { header: Some(write(&door, SiteOp::Add { name }).await?) }))
    }

    async fn rename(
        &self,
        request: Request<v1::RenameSiteRequest>,
    ) -> Result<Response<v1::RenameSiteResponse>, Status> {
        let door = self.door.admit_without_leader(request.metadata()).await?;
        let v1::RenameSiteRequest { from, to } = request.into_inner();
        let header = write(&door, SiteOp::Rename { from, to }).await?;
        Ok(Response::new(v1::RenameSiteResponse { header: Some(header) }))
    }

    async fn switchover(
        &self,
        request: Request<v1::SwitchoverRequest>,
    ) -> Result<Response<v1::SwitchoverResponse>, Status> {
        let door = self.door.admit_without_leader(request.metadata()).await?;
        let site = request.into_inner().site;
        let names = site_names(&site);
        let switch = |operations: Arc<SiteOperations>| async move { operations.switchover(&site).await };
        execute(&door, AdminAction::Switchover, names, switch).await?;
        Ok(Response::new(v1::SwitchoverResponse { header: Some(door.header_now()) }))
    }

    async fn failover(
        &self,
        request: Request<v1::FailoverRequest>,
    ) -> Result<Response<v1::FailoverResponse>, Status> {
        let door = self.door.admit_without_leader(request.metadata()).await?;
        let request = request.into_inner();
        let names = failover_names(&request);
        let request = convert::failover(request);
        let take_over = |operations: Arc<SiteOperations>| async move { operations.failover(request).await };
        let order = execute(&door, AdminAction::Failover, names, take_over).await?;
        let order = convert::order(&order, &door.handle().site_status().record);
        Ok(Response::new(v1::FailoverResponse { header: Some(door.header_now()), order: Some(order) }))
    }

    async fn resume(
        &self,
        request: Request<v1::ResumeSiteRequest>,
    ) -> Result<Response<v1::ResumeSiteResponse>, Status> {
        let door = self.door.admit_without_leader(request.metadata()).await?;
        let end_pause = |operations: Arc<SiteOperations>| async move { operations.end_pause().await };
        execute(&door, AdminAction::EndPause, AuditedNames::default(), end_pause).await?;
        Ok(Response::new(v1::ResumeSiteResponse { header: Some(door.header_now()) }))
    }

    async fn r#return(
        &self,
        request: Request<v1::ReturnSiteRequest>,
    ) -> Result<Response<v1::ReturnSiteResponse>, Status> {
        let door = self.door.admit_without_leader(request.metadata()).await?;
        let site = request.into_inner().site;
        let names = site_names(&site);
        let come_back = |operations: Arc<SiteOperations>| async move { operations.return_site(&site).await };
        let members = execute(&door, AdminAction::ReturnSite, names, come_back).await?;
        Ok(Response::new(v1::ReturnSiteResponse { header: Some(door.header_now()), members }))
    }

    async fn forget(
        &self,
        request: Request<v1::ForgetSiteRequest>,
    ) -> Result<Response<v1::ForgetSiteResponse>, Status> {
        let door = self.door.admit_without_leader(request.metadata()).await?;
        let site = request.into_inner().site;
        let names = site_names(&site);
        let forget = |operations: Arc<SiteOperations>| async move { operations.forget_site(&site).await };
        let members = execute(&door, AdminAction::ForgetSite, names, forget).await?;
        Ok(Response::new(v1::ForgetSiteResponse { header: Some(door.header_now()), members }))
    }

    async fn wait_until_covered(
        &self,
        request: Request<v1::WaitUntilCoveredRequest>,
    ) -> Result<Response<v1::WaitUntilCoveredResponse>, Status> {
        let door = self.door.admit_without_leader(request.metadata()).await?;
        door.check_login().await.map_err(status)?;
        let v1::WaitUntilCoveredRequest { revision, timeout_ms, give_up_if_silent } = request.into_inner();
        let timeout = Duration::from_millis(timeout_ms.into()).min(WAIT_MAX);
        let coverage = door.handle().wait_until_covered(Revision(revision), timeout, give_up_if_silent).await;
        let coverage = convert::coverage(coverage).into();
        Ok(Response::new(v1::WaitUntilCoveredResponse { header: Some(door.header_now()), coverage }))
    }
}

/// Returns the site that a request for a new member names. An empty name means the leading site.
pub async fn site_of_new_member(door: &NativeDoor, name: &str) -> Result<SiteId, v1::Error> {
    if name.is_empty() {
        return Ok(door.site_record().await?.leading);
    }
    // Only users may learn which sites exist.
    door.check_login().await?;
    let record = door.current_site_record().await?;
    let unknown = || invalid(format!("there is no site {name:?}; create it with Sites.Add"));
    record.find(name).ok_or_else(|| door.error(&unknown()))
}

/// Writes an operation to the log. The state checks the caller's role.
async fn write(door: &NativeDoor, op: SiteOp) -> Result<v1::Header, Status> {
    let written = door.ask(MemberRequest::Write(WriteRequest::of(Command::Site(op)))).await;
    written.and_then(outcome::done).map(|header| door.sign(header)).map_err(status)
}

/// Checks the caller's role, executes an order, and records it in the audit log.
async fn execute<T, F>(
    door: &NativeDoor,
    action: AdminAction,
    names: AuditedNames,
    order: impl FnOnce(Arc<SiteOperations>) -> F,
) -> Result<T, Status>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Refusal>> + Send + 'static,
{
    door.check(action).await.map_err(status)?;
    let operations = door.site_operations().ok_or_else(|| errors::unimplemented("this server has no sites"));
    let running = order(operations.map_err(status)?);
    let audit = door.handle().audit_log();
    let record = OrderRecord(
        audit.map(|audit| audit.begin_order(door.who(), remote::address(), action.name(), names)),
    );
    // A task of its own, so that an order does not stop half-way when the operator's connection ends.
    let task = tokio::spawn(async move {
        let result = running.await;
        record.finish(result.as_ref().err());
        result
    });
    let result = task.await.map_err(|_| status(errors::internal("the order was interrupted")))?;
    result.map_err(|refusal| status(refused(door, refusal)))
}

/// Converts the refusal of an order. An order that does not fit the state of the sites is not a malformed request.
fn refused(door: &NativeDoor, refusal: Refusal) -> v1::Error {
    let error = door.error(&refusal);
    let Refusal::Invalid { what } = refusal else { return error };
    let (code, certainty) = (v1::ErrorCode::MembershipRefused.into(), v1::Certainty::Rejected.into());
    v1::Error { code, certainty, message: what, ..error }
}

/// Audit record of a running order. It is also written if the member stops before the order has a result.
struct OrderRecord(Option<PendingRecord>);

impl OrderRecord {
    fn finish(mut self, refusal: Option<&Refusal>) {
        if let Some(record) = self.0.take() {
            record.finish(&refusal.map_or(Ok(MemberReply::Done), |refusal| Err(refusal.clone())));
        }
    }
}

impl Drop for OrderRecord {
    fn drop(&mut self) {
        if let Some(record) = self.0.take() {
            record.abandon();
        }
    }
}

fn site_names(site: &str) -> AuditedNames {
    let mut names = AuditedNames::default();
    names.text_if_any("site", site);
    names
}

fn failover_names(request: &v1::FailoverRequest) -> AuditedNames {
    let mut names = site_names(&request.site);
    let text = |number: Option<u64>| number.map(|number| number.to_string()).unwrap_or_default();
    names.text_if_any("above", &text(request.above));
    names.text_if_any("members", &request.members.join(","));
    names.text_if_any("pause_ms", &text(request.pause_ms));
    names
}
