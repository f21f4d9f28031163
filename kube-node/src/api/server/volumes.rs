//! The `/volumes/NAME` endpoint, through which the control plane creates, inspects and deletes a
//! node's local volumes. A node's own credentials cannot, and should not, write PersistentVolumes.

use http::{Response, StatusCode};

use super::{Body, json, text};
use crate::{
    Error, LocalVolumes, Result,
    seam::{NewVolume, VolumeProvisioner},
};

/// Creates a local volume and responds with its path if the request has parameters (`bytes`, `block`,
/// `fsType`). Without them, deletes the volume.
pub(super) async fn handle(
    local: &LocalVolumes,
    name: String,
    create: Option<Vec<(String, String)>>,
) -> Result<Response<Body>> {
    let Some(parameters) = create else {
        return local.delete(&name).await.map(|()| text(StatusCode::OK, ""));
    };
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
pub(super) async fn inspect(local: &LocalVolumes, name: &str) -> Result<Response<Body>> {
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
