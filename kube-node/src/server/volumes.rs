//! The `/volumes/NAME` endpoint, through which a provisioner in the control plane creates and deletes a
//! node's local volumes. A node's own credentials cannot, and should not, write PersistentVolumes.

use http::{Response, StatusCode};

use super::{Body, text};
use crate::seam::{NewVolume, VolumeProvisioner};
use crate::{Error, LocalVolumes, Result};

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
    Ok(text(StatusCode::OK, &local.path(&volume.name)?.to_string_lossy()))
}
