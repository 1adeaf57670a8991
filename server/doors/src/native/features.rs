//! The `Features` service: tells clients the release level.

use super::door::NativeDoor;
use oarlock_proto::v1::{self, features_server::Features};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Implements the `Features` service.
pub struct FeatureService(pub Arc<NativeDoor>);

#[tonic::async_trait]
impl Features for FeatureService {
    async fn get(
        &self,
        _request: Request<v1::GetFeaturesRequest>,
    ) -> Result<Response<v1::GetFeaturesResponse>, Status> {
        let release_level = self.0.handle().release_level().get();
        Ok(Response::new(v1::GetFeaturesResponse { header: Some(self.0.header_now()), release_level }))
    }
}
