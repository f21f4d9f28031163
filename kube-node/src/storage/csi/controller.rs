//! Serves the CSI `Controller` service with a `VolumeProvisioner`.

use std::collections::BTreeMap;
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

const CAPABILITIES: [m::ControllerCapability; 2] =
    [m::ControllerCapability::CreateDeleteVolume, m::ControllerCapability::SingleNodeMultiWriter];

#[derive(Clone)]
pub(super) struct ControllerService {
    pub(super) plugin: Arc<dyn StoragePlugin>,
    pub(super) provisioner: Arc<dyn VolumeProvisioner>,
}

/// The way in which a volume capability asks to access a volume.
struct AccessType {
    block: bool,
    fs_type: String,
}

impl ControllerService {
    pub(super) async fn handle(
        &self,
        method: &str,
        request: http::Request<Incoming>,
    ) -> http::Response<Body> {
        match method.strip_prefix("/csi.v1.Controller/") {
            Some("ControllerGetCapabilities") => reply_with(request, capabilities(&CAPABILITIES)).await,
            Some("CreateVolume") => unary(request, |req| self.create(req)).await,
            Some("DeleteVolume") => unary(request, |req| self.delete(req)).await,
            Some("ValidateVolumeCapabilities") => unary(request, |req| self.validate(req)).await,
            _ => Status::unimplemented(method).into_http(),
        }
    }

    async fn create(&self, req: m::CreateVolumeRequest) -> RpcResult<m::CreateVolumeResponse> {
        let name = required("name", req.name)?;
        let access = self.access_type(req.capabilities.first())?;
        if req.content_source.is_some() {
            return Err(Status::invalid_argument("volume_content_source is not supported"));
        }

        let range = req.capacity_range.unwrap_or_default();
        let bytes = if range.required_bytes > 0 { range.required_bytes } else { range.limit_bytes };
        let mut volume = NewVolume::new(name, bytes.try_into().unwrap_or(0));
        volume.block = access.block;
        volume.fs_type = access.fs_type;
        volume.parameters = req.parameters;

        let capacity_bytes = match self.provisioner.create(&volume).await {
            Ok(bytes) => bytes.try_into().unwrap_or(i64::MAX),
            // CSI prescribes this code for a name that an incompatible volume has.
            Err(Error::Conflict(reason)) => return Err(Status::already_exists(reason)),
            Err(error) => return Err(status_from_error(error)),
        };

        let accessible_topology = node_info(&*self.plugin).await?.accessible_topology.into_iter().collect();
        Ok(m::CreateVolumeResponse {
            volume: Some(m::Volume { capacity_bytes, volume_id: volume.name, accessible_topology }),
        })
    }

    async fn delete(&self, req: m::DeleteVolumeRequest) -> RpcResult<Empty> {
        let name = required("volume_id", req.volume_id)?;
        empty_response(self.provisioner.delete(&name).await)
    }

    async fn validate(
        &self,
        req: m::ValidateVolumeCapabilitiesRequest,
    ) -> RpcResult<m::ValidateVolumeCapabilitiesResponse> {
        let name = required("volume_id", req.volume_id)?;
        if req.capabilities.is_empty() {
            return Err(Status::invalid_argument("volume_capabilities are required"));
        }

        // The capacity is queried only to fail for a missing volume.
        self.provisioner.capacity(&name).await.map_err(status_from_error)?;

        for capability in &req.capabilities {
            if let Err(unsupported) = self.access_type(Some(capability)) {
                let message = unsupported.message().to_owned();
                return Ok(m::ValidateVolumeCapabilitiesResponse { confirmed: None, message });
            }
        }
        Ok(m::ValidateVolumeCapabilitiesResponse {
            confirmed: Some(m::ConfirmedCapabilities { capabilities: req.capabilities }),
            message: String::new(),
        })
    }

    /// Fails if the capability is missing, or if the plugin does not support it.
    fn access_type(&self, capability: Option<&m::VolumeCapability>) -> RpcResult<AccessType> {
        let (options, mount) = decode(capability.cloned(), BTreeMap::new(), BTreeMap::new())?;
        let options = check_supported(&*self.plugin, options)?;
        Ok(AccessType { block: options.block, fs_type: mount.fs_type })
    }
}
