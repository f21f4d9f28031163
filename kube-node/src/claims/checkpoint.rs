//! The DRA checkpoint, in the format of upstream's kubelet.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{ErrorKind, Read},
    path::Path,
};

use kube_node_host::files;
use serde::{Deserialize, Deserializer, Serialize};

use crate::{Error, Result};

/// The longest file, in bytes.
const LONGEST: usize = 16 << 20;
const KIND: &str = "DRACheckpoint";
/// The versions that can be read; the first one is written.
const VERSIONS: [&str; 2] = ["checkpoint.dra.kubelet.k8s.io/v1", "checkpoint.dra.kubelet.k8s.io/v0"];

/// A claim that was prepared here, or was to be.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Entry {
    #[serde(rename = "ClaimUID")]
    pub(super) uid: String,
    #[serde(rename = "ClaimName")]
    pub(super) name: String,
    pub(super) namespace: String,
    /// The uids of the pods that use it.
    #[serde(rename = "PodUIDs", default, deserialize_with = "or_empty")]
    pub(super) pods: BTreeMap<String, Nothing>,
    /// The drivers of its devices, and what they have prepared.
    #[serde(rename = "DriverState", default, deserialize_with = "or_empty")]
    pub(super) drivers: BTreeMap<String, Driver>,
    /// Whether this kubelet has seen all drivers prepare it. One that starts anew does not know whether it is still so.
    #[serde(skip)]
    pub(super) is_prepared: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Nothing {}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Driver {
    #[serde(default, deserialize_with = "or_empty")]
    pub(super) devices: Vec<Device>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Device {
    pub(crate) pool_name: String,
    pub(crate) device_name: String,
    /// The requests of the claim that it is for; all when empty.
    #[serde(default, deserialize_with = "or_empty")]
    pub(super) request_names: Vec<String>,
    #[serde(rename = "CDIDeviceIDs", default, deserialize_with = "or_empty")]
    pub(crate) cdi_devices: Vec<String>,
}

/// An empty list or map may be written as `null`.
fn or_empty<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(from: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// The file: the content as a text of its own, and that text's checksum.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Checkpoint {
    data: String,
    checksum: u32,
}

#[derive(Serialize, Deserialize)]
struct Content {
    kind: String,
    #[serde(rename = "apiVersion")]
    version: String,
    #[serde(rename = "ClaimInfoStateList", default, deserialize_with = "or_empty")]
    claims: Vec<Entry>,
}

fn checksum(text: &str) -> u32 {
    let mut sum = flate2::Crc::new();
    sum.update(text.as_bytes());
    sum.sum()
}

/// What a file says; nothing when there is none. What is prepared cannot be guessed, so a file that makes no sense is an error, and a person has to see
/// to it.
pub(super) fn read(path: &Path) -> Result<Vec<Entry>> {
    let failed = || Error::io(format!("read {}", path.display()));
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        file => file.map_err(failed())?,
    };
    let mut text = Vec::new();
    file.take(LONGEST as u64 + 1).read_to_end(&mut text).map_err(failed())?;
    decode(&text).map_err(|why| {
        let path = path.display();
        Error::Invalid(format!("{path}: {why}; drain the node and remove this file"))
    })
}

fn decode(text: &[u8]) -> Result<Vec<Entry>, String> {
    if text.len() > LONGEST {
        return Err(format!("larger than {LONGEST} bytes"));
    }
    let Checkpoint { data, checksum: expected } =
        serde_json::from_slice(text).map_err(|error| error.to_string())?;
    if checksum(&data) != expected {
        return Err("checkpoint is corrupted".to_owned());
    }
    let content: Content = serde_json::from_str(&data).map_err(|error| error.to_string())?;
    match VERSIONS.contains(&content.version.as_str()) && content.kind == KIND {
        true => Ok(content.claims),
        false => Err(format!("{} {:?} is not known", content.version, content.kind)),
    }
}

/// Replaces the file as a whole.
pub(super) fn write<'a>(path: &Path, claims: impl Iterator<Item = &'a Entry>) -> Result<()> {
    let failed = || Error::io(format!("write {}", path.display()));
    files::write(path, &encode(claims).map_err(failed())?).map_err(failed())
}

fn encode<'a>(claims: impl Iterator<Item = &'a Entry>) -> std::io::Result<Vec<u8>> {
    let content =
        Content { kind: KIND.to_owned(), version: VERSIONS[0].to_owned(), claims: claims.cloned().collect() };
    let data = serde_json::to_string(&content)?;
    let text = serde_json::to_vec(&Checkpoint { checksum: checksum(&data), data })?;
    // The next agent would not read it.
    if text.len() > LONGEST { Err(ErrorKind::FileTooLarge.into()) } else { Ok(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As a kubelet of version 1.35 has it.
    const SAMPLE: &str = r#"{"Data":"{\"kind\":\"DRACheckpoint\",\"apiVersion\":\"checkpoint.dra.kubelet.k8s.io/v1\",\"ClaimInfoStateList\":[{\"ClaimUID\":\"u1\",\"ClaimName\":\"gpu\",\"Namespace\":\"default\",\"PodUIDs\":{\"p1\":{}},\"DriverState\":{\"gpu.example.com\":{\"Devices\":[{\"PoolName\":\"n1\",\"DeviceName\":\"gpu-0\",\"RequestNames\":null,\"CDIDeviceIDs\":[\"example.com/gpu=0\"]}]}}}]}","Checksum":CHECKSUM}"#;

    #[test]
    fn a_file_of_upstream_s_is_read_and_written_as_it_is() {
        let text = SAMPLE.replace("CHECKSUM", "758213798");
        let claims = decode(text.as_bytes()).unwrap();
        assert_eq!(claims[0].drivers["gpu.example.com"].devices[0].cdi_devices, ["example.com/gpu=0"]);
        assert!(claims[0].pods.contains_key("p1") && !claims[0].is_prepared);
        assert_eq!(decode(&encode(claims.iter()).unwrap()), Ok(claims));
        let none = r#"{"Data":"{\"kind\":\"DRACheckpoint\",\"apiVersion\":\"checkpoint.dra.kubelet.k8s.io/v1\",\"ClaimInfoStateList\":null}","Checksum":NONE}"#;
        assert_eq!(decode(none.replace("NONE", "4010664294").as_bytes()), Ok(Vec::new()));
    }

    #[test]
    fn a_file_that_makes_no_sense_is_for_a_person_to_see_to() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        assert_eq!(read(&path).unwrap(), []);
        let newer = r#"{"kind":"DRACheckpoint","apiVersion":"checkpoint.dra.kubelet.k8s.io/v2"}"#;
        let newer = serde_json::to_vec(&Checkpoint { checksum: checksum(newer), data: newer.to_owned() });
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
