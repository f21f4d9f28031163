//! The `/volumes/NAME` endpoint, through which the control plane creates, inspects and deletes a
//! node's local volumes. A node's own credentials cannot, and should not, write PersistentVolumes.

use std::path::{Path, PathBuf};

use http::{Method, Response, StatusCode};
use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;

use super::{Body, json, text};
use crate::{
    Error, LocalVolumes, Result,
    seam::{NewVolume, VolumeProvisioner},
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum VolumeRequest {
    /// Has the parameters `bytes`, `block` and `fsType`.
    Create(Vec<(String, String)>),
    /// Has the parameter `erase`, or `record` with the JSON to keep in the trash.
    Delete(Vec<(String, String)>),
    /// May have the parameter `recorded`, the path in the volume's PersistentVolume, which can be a user's own.
    Inspect(Option<PathBuf>),
    /// Has the path in the volume's PersistentVolume.
    Resolve(PathBuf),
}

impl VolumeRequest {
    pub(super) fn new(method: &Method, parameters: Vec<(String, String)>) -> Self {
        match *method {
            Method::PUT => Self::Create(parameters),
            Method::DELETE => Self::Delete(parameters),
            _ => match path_parameter(&parameters, "path") {
                Some(path) => Self::Resolve(path),
                None => Self::Inspect(path_parameter(&parameters, "recorded")),
            },
        }
    }
}

fn path_parameter(parameters: &[(String, String)], name: &str) -> Option<PathBuf> {
    parameters.iter().find(|(key, _)| key == name).map(|(_, path)| path.into())
}

pub(super) async fn handle(
    local: &LocalVolumes,
    name: String,
    request: VolumeRequest,
    now: Timestamp,
) -> Result<Response<Body>> {
    match request {
        VolumeRequest::Create(parameters) => create(local, name, parameters).await,
        VolumeRequest::Delete(parameters) => delete(local, &name, parameters, now).await,
        VolumeRequest::Inspect(recorded) => inspect(local, &name, recorded).await,
        VolumeRequest::Resolve(recorded) => Ok(resolve(local, &name, &recorded).await),
    }
}

/// The response to [`VolumeRequest::Resolve`].
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ResolvedVolume<'a> {
    /// The path that the node uses for the volume, or `None` if it refuses the volume.
    used_path: Option<&'a str>,
}

async fn resolve(local: &LocalVolumes, name: &str, recorded: &Path) -> Response<Body> {
    let resolved = local.resolve(name, recorded).await;
    let used_path = match &resolved {
        Ok(path) => path.to_str(),
        Err(error) => {
            tracing::debug!(volume = name, %error, "reporting no path for a refused local volume");
            None
        }
    };
    json(&serde_json::json!(ResolvedVolume { used_path }))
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

/// Moves a volume to the trash, unless the caller asks to erase it.
async fn delete(
    local: &LocalVolumes,
    name: &str,
    parameters: Vec<(String, String)>,
    now: Timestamp,
) -> Result<Response<Body>> {
    let mut erase = false;
    let mut record = Value::Null;
    for (key, value) in parameters {
        let invalid = || Error::Invalid(format!("invalid parameter {key}={value}"));
        match key.as_str() {
            "erase" => erase = value.parse().map_err(|_| invalid())?,
            "record" => record = serde_json::from_str(&value).map_err(|_| invalid())?,
            _ => return Err(invalid()),
        }
    }

    if erase {
        local.delete(name).await?;
    } else {
        local.move_to_trash(name, record, now).await?;
    }
    Ok(text(StatusCode::OK, ""))
}

/// The response to [`VolumeRequest::Inspect`].
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct InspectedVolume {
    /// The path at which the volume is, or is expected.
    path: String,
    /// `None` if the volume does not exist.
    #[serde(flatten)]
    content: Option<VolumeContent>,
    /// `None` if the request has no recorded path, or the path cannot be examined.
    #[serde(skip_serializing_if = "Option::is_none")]
    recorded_exists: Option<bool>,
}

#[derive(Serialize)]
struct VolumeContent {
    /// The volume's size, which is 0 for a directory.
    bytes: u64,
    empty: bool,
}

async fn inspect(local: &LocalVolumes, name: &str, recorded: Option<PathBuf>) -> Result<Response<Body>> {
    let path = local.locate(name).await?.to_string_lossy().into_owned();
    let content = match local.capacity(name).await {
        Ok(bytes) => Some(VolumeContent { bytes, empty: local.is_empty(name).await? }),
        Err(error) if error.is_not_found() => None,
        Err(error) => return Err(error),
    };

    let recorded_exists = match recorded {
        Some(recorded) => tokio::fs::try_exists(recorded).await.ok(),
        None => None,
    };

    let volume = InspectedVolume { path, content, recorded_exists };
    Ok(json(&serde_json::json!(volume)))
}
