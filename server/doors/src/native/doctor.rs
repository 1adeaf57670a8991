//! The `Doctor` service: findings about the cluster. It must work without a majority, so this member's own state
//! decides who the caller is and whether it has the role `operator`.

use super::door::NativeDoor;
use super::errors::{self, status};
use oarlock_findings::{ClusterFacts, Diagnosis, Finding, ObservedMember, UncheckedPart};
use oarlock_proto::v1::{self, doctor_server::Doctor};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Implements the `Doctor` service.
pub struct DoctorService {
    door: Arc<NativeDoor>,
}

impl DoctorService {
    /// Creates the service.
    pub fn new(door: Arc<NativeDoor>) -> Self {
        Self { door }
    }
}

#[tonic::async_trait]
impl Doctor for DoctorService {
    async fn diagnose(
        &self,
        request: Request<v1::DiagnoseRequest>,
    ) -> Result<Response<v1::DiagnoseResponse>, Status> {
        let door = self.door.admit_without_leader(request.metadata()).await?;
        let doctor =
            door.doctor().ok_or_else(|| status(errors::unimplemented("this server has no findings")))?;
        let diagnosis = doctor.diagnose(door.who()).await.map_err(|refusal| door.refuse(refusal))?;
        let Diagnosis { headline, findings, pending, unchecked, facts } = diagnosis;
        let part = |UncheckedPart { subject, reason }| v1::UncheckedSubject { subject, reason };
        Ok(Response::new(v1::DiagnoseResponse {
            header: Some(door.header_now()),
            headline,
            available: facts.is_available(),
            findings: findings.into_iter().map(finding).collect(),
            pending: pending.into_iter().map(finding).collect(),
            unchecked: unchecked.into_iter().map(part).collect(),
            members: facts.members.iter().map(|one| member(&facts, one)).collect(),
            observer: facts.observer,
        }))
    }
}

fn finding(finding: Finding) -> v1::DiagnosedFinding {
    let Finding { code, subject, says, follows, remedy, lasted_ms } = finding;
    let (code, severity) = (code.name().to_owned(), code.severity().name().to_owned());
    v1::DiagnosedFinding { code, severity, subject, says, follows, remedy, lasted_ms }
}

fn member(facts: &ClusterFacts, member: &ObservedMember) -> v1::DiagnosedMember {
    v1::DiagnosedMember {
        id: member.id,
        name: member.name.clone(),
        role: facts.role(member).to_owned(),
        version: member.version.clone(),
        site: member.site.clone(),
        client_urls: member.client_urls.clone(),
        entries_behind: facts.entries_behind(member),
    }
}
