//! The DRA checkpoint file, in the upstream kubelet's format.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{ErrorKind, Read},
    path::Path,
};

use kube_node_host::files;
use serde::{Deserialize, Deserializer, Serialize};

use crate::{Error, Result};

/// The maximum size of the checkpoint file in bytes.
const MAX_CHECKPOINT_BYTES: usize = 16 << 20;
const KIND: &str = "DRACheckpoint";
/// The checkpoint version that is written.
const CURRENT_VERSION: &str = "checkpoint.dra.kubelet.k8s.io/v1";
const READABLE_VERSIONS: [&str; 2] = [CURRENT_VERSION, "checkpoint.dra.kubelet.k8s.io/v0"];

/// A ResourceClaim that is prepared or about to be prepared on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ClaimInfo {
    #[serde(rename = "ClaimUID")]
    pub(super) uid: String,
    #[serde(rename = "ClaimName")]
    pub(super) name: String,
    pub(super) namespace: String,
    /// The UIDs of the pods that use the claim.
    #[serde(rename = "PodUIDs", default, deserialize_with = "null_as_default")]
    pub(super) pods: BTreeMap<String, EmptySetValue>,
    /// The prepared devices, by driver name.
    #[serde(rename = "DriverState", default, deserialize_with = "null_as_default")]
    pub(super) drivers: BTreeMap<String, DriverState>,
    /// Whether all drivers have prepared the claim since this kubelet started. It is not persisted, because
    /// it may no longer hold after a restart.
    #[serde(skip)]
    pub(super) is_prepared: bool,
}

/// The value `{}` of each member of a set, which Go encodes as a JSON object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EmptySetValue {}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DriverState {
    #[serde(default, deserialize_with = "null_as_default")]
    pub(super) devices: Vec<PreparedDevice>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct PreparedDevice {
    pub(crate) pool_name: String,
    pub(crate) device_name: String,
    /// The claim's requests that this device satisfies. Empty means all requests.
    #[serde(default, deserialize_with = "null_as_default")]
    pub(super) request_names: Vec<String>,
    #[serde(rename = "CDIDeviceIDs", default, deserialize_with = "null_as_default")]
    pub(crate) cdi_devices: Vec<String>,
}

/// Deserializes `null` as an empty list or map.
fn null_as_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(from: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// The checkpoint file: the content as a nested JSON string, and that string's checksum.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DraCheckpoint {
    data: String,
    checksum: u32,
}

#[derive(Serialize, Deserialize)]
struct DraCheckpointData {
    kind: String,
    #[serde(rename = "apiVersion")]
    version: String,
    #[serde(rename = "ClaimInfoStateList", default, deserialize_with = "null_as_default")]
    claims: Vec<ClaimInfo>,
}

fn checksum(text: &str) -> u32 {
    let mut sum = flate2::Crc::new();
    sum.update(text.as_bytes());
    sum.sum()
}

/// Reads the checkpoint, returning no claims if the file is missing. A corrupt file is an error for an
/// operator to resolve, because the prepared claims cannot be reconstructed.
pub(super) fn read(path: &Path) -> Result<Vec<ClaimInfo>> {
    let io_error = || Error::io(format!("read {}", path.display()));
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        file => file.map_err(io_error())?,
    };
    let mut text = Vec::new();
    file.take(MAX_CHECKPOINT_BYTES as u64 + 1).read_to_end(&mut text).map_err(io_error())?;
    decode(&text).map_err(|reason| {
        let path = path.display();
        Error::Invalid(format!("{path}: {reason}; drain the node and remove this file"))
    })
}

/// The reason why the contents of a checkpoint file are unusable.
#[derive(Debug, thiserror::Error)]
enum DecodeError {
    #[error("larger than {MAX_CHECKPOINT_BYTES} bytes")]
    TooLarge,
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("checkpoint is corrupted")]
    ChecksumMismatch,
    #[error("{version} {kind:?} is not known")]
    UnknownFormat { version: String, kind: String },
}

fn decode(text: &[u8]) -> Result<Vec<ClaimInfo>, DecodeError> {
    if text.len() > MAX_CHECKPOINT_BYTES {
        return Err(DecodeError::TooLarge);
    }
    let file: DraCheckpoint = serde_json::from_slice(text)?;
    if checksum(&file.data) != file.checksum {
        return Err(DecodeError::ChecksumMismatch);
    }

    let DraCheckpointData { kind, version, claims } = serde_json::from_str(&file.data)?;
    if kind != KIND || !READABLE_VERSIONS.contains(&version.as_str()) {
        return Err(DecodeError::UnknownFormat { version, kind });
    }
    Ok(claims)
}

/// Atomically replaces the checkpoint file.
pub(super) fn write<'a>(path: &Path, claims: impl Iterator<Item = &'a ClaimInfo>) -> Result<()> {
    let io_error = || Error::io(format!("write {}", path.display()));
    files::write(path, &encode(claims).map_err(io_error())?).map_err(io_error())
}

fn encode<'a>(claims: impl Iterator<Item = &'a ClaimInfo>) -> std::io::Result<Vec<u8>> {
    let content = DraCheckpointData {
        kind: KIND.to_owned(),
        version: CURRENT_VERSION.to_owned(),
        claims: claims.cloned().collect(),
    };
    let data = serde_json::to_string(&content)?;
    let text = serde_json::to_vec(&DraCheckpoint { checksum: checksum(&data), data })?;
    // Refuse to write a checkpoint above the size limit, since the next kubelet would refuse to read it.
    if text.len() > MAX_CHECKPOINT_BYTES { Err(ErrorKind::FileTooLarge.into()) } else { Ok(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A checkpoint in the format of kubelet 1.35.
    const SAMPLE: &str = r#"{"Data":"{\"kind\":\"DRACheckpoint\",\"apiVersion\":\"checkpoint.dra.kubelet.k8s.io/v1\",\"ClaimInfoStateList\":[{\"ClaimUID\":\"u1\",\"ClaimName\":\"gpu\",\"Namespace\":\"default\",\"PodUIDs\":{\"p1\":{}},\"DriverState\":{\"gpu.example.com\":{\"Devices\":[{\"PoolName\":\"n1\",\"DeviceName\":\"gpu-0\",\"RequestNames\":null,\"CDIDeviceIDs\":[\"example.com/gpu=0\"]}]}}}]}","Checksum":CHECKSUM}"#;

    #[test]
    fn upstream_dra_checkpoint_round_trips() {
        let text = SAMPLE.replace("CHECKSUM", "758213798");
        let claims = decode(text.as_bytes()).unwrap();
        assert_eq!(claims[0].drivers["gpu.example.com"].devices[0].cdi_devices, ["example.com/gpu=0"]);
        assert!(claims[0].pods.contains_key("p1") && !claims[0].is_prepared);
        assert_eq!(decode(&encode(claims.iter()).unwrap()).unwrap(), claims);
        let none = r#"{"Data":"{\"kind\":\"DRACheckpoint\",\"apiVersion\":\"checkpoint.dra.kubelet.k8s.io/v1\",\"ClaimInfoStateList\":null}","Checksum":NONE}"#;
        assert_eq!(decode(none.replace("NONE", "4010664294").as_bytes()).unwrap(), []);
    }

    #[test]
    fn corrupt_dra_checkpoint_is_an_error_and_left_untouched() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        assert_eq!(read(&path).unwrap(), []);
        let newer = r#"{"kind":"DRACheckpoint","apiVersion":"checkpoint.dra.kubelet.k8s.io/v2"}"#;
        let newer = serde_json::to_vec(&DraCheckpoint { checksum: checksum(newer), data: newer.to_owned() });
        for (text, expected) in [
            (b"{".to_vec(), "EOF"),
            (SAMPLE.replace("CHECKSUM", "1").into_bytes(), "corrupted"),
            (newer.unwrap(), "/v2"),
        ] {
            std::fs::write(&path, &text).unwrap();
            let error = read(&path).unwrap_err().to_string();
            assert!(
                error.contains(expected) && error.ends_with("drain the node and remove this file"),
                "{error}"
            );
            assert_eq!(std::fs::read(&path).unwrap(), text, "it stays as it is");
        }
    }
}
