//! The calls of the `Controller` service, answered by a provisioner.

use std::sync::Arc;

use hyper::body::Incoming;
use tonic::{Status, body::Body};

use super::capability::{decode, required, status};
use super::messages::{self as m, Empty};
use super::node::{done, node_info, supported};
use super::server::{Answer, capabilities, given};
use crate::Error;
use crate::rpc::unary;
use crate::seam::{NewVolume, StoragePlugin, VolumeProvisioner};

const CREATE_DELETE_VOLUME: i32 = 1;
const SINGLE_NODE_MULTI_WRITER: i32 = 13;

#[derive(Clone)]
pub(super) struct Controller {
    pub(super) plugin: Arc<dyn StoragePlugin>,
    pub(super) provisioner: Arc<dyn VolumeProvisioner>,
}

impl Controller {
    pub(super) async fn answer(
        &self,
        method: &str,
        request: http::Request<Incoming>,
    ) -> http::Response<Body> {
        match method.strip_prefix("/csi.v1.Controller/") {
            Some("ControllerGetCapabilities") => {
                given(
                    request,
                    capabilities(&[(CREATE_DELETE_VOLUME, true), (SINGLE_NODE_MULTI_WRITER, true)]),
                )
                .await
            }
            Some("CreateVolume") => unary(request, |asked| self.create(asked)).await,
            Some("DeleteVolume") => unary(request, |asked| self.delete(asked)).await,
            Some("ValidateVolumeCapabilities") => unary(request, |asked| self.validate(asked)).await,
            _ => Status::unimplemented(method).into_http(),
        }
    }

    async fn create(&self, asked: m::CreateVolume) -> Answer<m::CreatedVolume> {
        let range = asked.capacity_range.unwrap_or_default();
        let bytes = if range.required_bytes > 0 { range.required_bytes } else { range.limit_bytes };
        let mut volume = NewVolume::new(required("name", asked.name)?, bytes.try_into().unwrap_or(0));
        (volume.block, volume.fs_type) = self.form(asked.capabilities.first())?;
        volume.parameters = asked.parameters;
        if asked.content_source.is_some() {
            return Err(Status::invalid_argument("volume_content_source is not supported"));
        }
        let capacity_bytes = match self.provisioner.create(&volume).await {
            Err(Error::Conflict(why)) => return Err(Status::already_exists(why)),
            created => created.map_err(status)?.try_into().unwrap_or(i64::MAX),
        };
        let accessible_topology = node_info(&*self.plugin).await?.accessible_topology.into_iter().collect();
        Ok(m::CreatedVolume {
            volume: Some(m::Volume { capacity_bytes, volume_id: volume.name, accessible_topology }),
        })
    }

    async fn delete(&self, asked: m::VolumeId) -> Answer<Empty> {
        done(self.provisioner.delete(&required("volume_id", asked.volume_id)?).await)
    }

    async fn validate(&self, asked: m::ValidateVolume) -> Answer<m::Validated> {
        let (name, capabilities) = (required("volume_id", asked.volume_id)?, asked.capabilities);
        capabilities.first().ok_or_else(|| Status::invalid_argument("volume_capabilities are required"))?;
        self.provisioner.capacity(&name).await.map_err(status)?;
        Ok(match capabilities.iter().find_map(|one| self.form(Some(one)).err()) {
            Some(refusal) => m::Validated { confirmed: None, message: refusal.message().to_owned() },
            None => m::Validated { confirmed: Some(m::Confirmed { capabilities }), message: String::new() },
        })
    }

    /// Whether a capability asks for a block device, and otherwise for which file system.
    fn form(&self, capability: Option<&m::VolumeCapability>) -> Answer<(bool, String)> {
        let (options, mount) = decode(capability.cloned(), Default::default(), Default::default())?;
        Ok((supported(&*self.plugin, options)?.block, mount.fs_type))
    }
}
