//! Serves the CSI `Controller` service with a `VolumeProvisioner`.

use std::sync::Arc;

use hyper::body::Incoming;
use tonic::{Status, body::Body};

use super::capability::{decode, required, status_from_error};
use super::messages::{self as m, Empty};
use super::node::{check_supported, empty_response, node_info};
use super::server::{RpcResult, capabilities, reply_with};
use crate::{
    Error,
    host::rpc::unary,
    seam::{NewVolume, StoragePlugin, VolumeProvisioner},
};

const CREATE_DELETE_VOLUME: i32 = 1;
const SINGLE_NODE_MULTI_WRITER: i32 = 13;

#[derive(Clone)]
pub(super) struct ControllerService {
    pub(super) plugin: Arc<dyn StoragePlugin>,
    pub(super) provisioner: Arc<dyn VolumeProvisioner>,
}

impl ControllerService {
    pub(super) async fn handle(
        &self,
        method: &str,
        request: http::Request<Incoming>,
    ) -> http::Response<Body> {
        match method.strip_prefix("/csi.v1.Controller/") {
            Some("ControllerGetCapabilities") => {
                reply_with(
                    request,
                    capabilities(&[(CREATE_DELETE_VOLUME, true), (SINGLE_NODE_MULTI_WRITER, true)]),
                )
                .await
            }
            Some("CreateVolume") => unary(request, |req| self.create(req)).await,
            Some("DeleteVolume") => unary(request, |req| self.delete(req)).await,
            Some("ValidateVolumeCapabilities") => unary(request, |req| self.validate(req)).await,
            _ => Status::unimplemented(method).into_http(),
        }
    }

    async fn create(&self, req: m::CreateVolumeRequest) -> RpcResult<m::CreateVolumeResponse> {
        let range = req.capacity_range.unwrap_or_default();
        let bytes = if range.required_bytes > 0 { range.required_bytes } else { range.limit_bytes };
        let mut volume = NewVolume::new(required("name", req.name)?, bytes.try_into().unwrap_or(0));
        (volume.block, volume.fs_type) = self.access_type(req.capabilities.first())?;
        volume.parameters = req.parameters;
        if req.content_source.is_some() {
            return Err(Status::invalid_argument("volume_content_source is not supported"));
        }
        let capacity_bytes = match self.provisioner.create(&volume).await {
            Err(Error::Conflict(reason)) => return Err(Status::already_exists(reason)),
            created => created.map_err(status_from_error)?.try_into().unwrap_or(i64::MAX),
        };
        let accessible_topology = node_info(&*self.plugin).await?.accessible_topology.into_iter().collect();
        Ok(m::CreateVolumeResponse {
            volume: Some(m::Volume { capacity_bytes, volume_id: volume.name, accessible_topology }),
        })
    }

    async fn delete(&self, req: m::DeleteVolumeRequest) -> RpcResult<Empty> {
        empty_response(self.provisioner.delete(&required("volume_id", req.volume_id)?).await)
    }

    async fn validate(
        &self,
        req: m::ValidateVolumeCapabilitiesRequest,
    ) -> RpcResult<m::ValidateVolumeCapabilitiesResponse> {
        let name = required("volume_id", req.volume_id)?;
        let capabilities = req.capabilities;
        capabilities.first().ok_or_else(|| Status::invalid_argument("volume_capabilities are required"))?;
        self.provisioner.capacity(&name).await.map_err(status_from_error)?;
        Ok(match capabilities.iter().find_map(|capability| self.access_type(Some(capability)).err()) {
            Some(error) => {
                m::ValidateVolumeCapabilitiesResponse { confirmed: None, message: error.message().to_owned() }
            }
            None => m::ValidateVolumeCapabilitiesResponse {
                confirmed: Some(m::ConfirmedCapabilities { capabilities }),
                message: String::new(),
            },
        })
    }

    /// Returns whether a capability requests a block device, and otherwise its filesystem type.
    fn access_type(&self, capability: Option<&m::VolumeCapability>) -> RpcResult<(bool, String)> {
        let (options, mount) = decode(capability.cloned(), Default::default(), Default::default())?;
        Ok((check_supported(&*self.plugin, options)?.block, mount.fs_type))
    }
}
