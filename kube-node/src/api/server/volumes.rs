//! The `/volumes/NAME` endpoint, through which the control plane creates, inspects and deletes a
//! node's local volumes. A node's own credentials cannot, and should not, write PersistentVolumes.

use std::path::PathBuf;

use http::{Method, Response, StatusCode};

use super::{Body, json, text};
use crate::{
    Error, LocalVolumes, Result,
    seam::{NewVolume, VolumeProvisioner},
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum VolumeRequest {
    /// Has the parameters `bytes`, `block` and `fsType`.
    Create(Vec<(String, String)>),
    Delete,
    Inspect,
    /// Has the path in the volume's PersistentVolume.
    Resolve(PathBuf),
}

impl VolumeRequest {
    pub(super) fn new(method: &Method, parameters: Vec<(String, String)>) -> Self {
        match *method {
            Method::PUT => Self::Create(parameters),
            Method::DELETE => Self::Delete,
            _ => match parameters.into_iter().find(|(key, _)| key == "path") {
                Some((_, path)) => Self::Resolve(path.into()),
                None => Self::Inspect,
            },
        }
    }
}

pub(super) async fn handle(
    local: &LocalVolumes,
    name: String,
    request: VolumeRequest,
) -> Result<Response<Body>> {
    match request {
        VolumeRequest::Create(parameters) => create(local, name, parameters).await,
        VolumeRequest::Delete => local.delete(&name).await.map(|()| text(StatusCode::OK, "")),
        VolumeRequest::Inspect => inspect(local, &name).await,
        VolumeRequest::Resolve(recorded) => {
            // A refused volume has no path.
            let used = local.resolve(&name, &recorded).await.ok();
            Ok(json(&serde_json::json!({"usedPath": used.as_ref().and_then(|path| path.to_str())})))
        }
    }
}

/// Creates a volume, and responds with its path.
async fn create(
    local: &LocalVolumes,
    name: String,
    parameters: Vec<(String, String)>,
) -> Result<Response<Body>> {
    let mut volume = NewVolume::new(name, 0);
    for (key, value) in parameters {
        let invalid = || Error::Invalid(format!("invalid parameter {key}={value}"));
        match key.as_str() {
            "bytes" => volume.bytes = value.parse().map_err(|_| invalid())?,
            "block" => volume.block = value.parse().map_err(|_| invalid())?,
            "fsType" => volume.fs_type = value,
            _ => return Err(invalid()),
        }
    }
    local.create(&volume).await?;
    Ok(text(StatusCode::OK, &local.locate(&volume.name).await?.to_string_lossy()))
}

/// Responds with a volume's `path`, its size in `bytes` (0 for a directory), and whether it is `empty`. For a volume
/// that does not exist, there is only the `path` at which it is expected.
async fn inspect(local: &LocalVolumes, name: &str) -> Result<Response<Body>> {
    let mut status = serde_json::json!({"path": local.locate(name).await?.to_string_lossy()});

    match local.capacity(name).await {
        Err(error) if error.is_not_found() => {}
        bytes => {
            status["bytes"] = bytes?.into();
            status["empty"] = local.is_empty(name).await?.into();
        }
    }
    Ok(json(&status))
}
