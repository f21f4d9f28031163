//! Decodes watched objects from their JSON text.
//!
//! The scheduler keeps every pod of the cluster in memory. A projection removes the fields that scheduling does not
//! read from the text, so that they are neither decoded nor stored.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube_ctrl_informer::JsonProjection::{self, Mentioning, Nothing, Within};
use kube_ctrl_informer::{Key, ReadError, Versioned};
use serde::de::DeserializeOwned;

use super::WatchedChange;
use crate::internal::{HasMetadata, Interners, parse_node, parse_pod, preserve_workload_ref};

/// Drops `managedFields`, which the scheduler does not use and which can be larger than the rest of the object.
const METADATA: (&str, JsonProjection) = ("metadata", Within(&[("managedFields", Nothing)]));
/// The projection of every kind but pods.
const OBJECT: JsonProjection = Within(&[METADATA]);

/// Drops the parts of a pod's status that do not affect scheduling.
const POD: JsonProjection = Within(&[METADATA, ("status", POD_STATUS)]);
const POD_STATUS: JsonProjection = Within(&[
    ("conditions", Mentioning(&["PodScheduled", "DisruptionTarget", "PodResizePending"])),
    ("containerStatuses", Mentioning(&["requests", "allocatedResources"])),
    ("hostIPs", Nothing),
    ("podIPs", Nothing),
]);

/// Like [`POD`], and drops the largest fields that no built-in plugin reads. Decoded, an environment variable takes ten
/// times its JSON.
const LEAN_POD: JsonProjection = Within(&[
    ("metadata", Within(&[("annotations", Nothing), ("managedFields", Nothing)])),
    ("spec", Within(&[("containers", LEAN_CONTAINER), ("initContainers", LEAN_CONTAINER)])),
    ("status", POD_STATUS),
]);
const LEAN_CONTAINER: JsonProjection =
    Within(&[("args", Nothing), ("command", Nothing), ("env", Nothing), ("envFrom", Nothing)]);

/// A decoded object, with its key and resourceVersion.
#[derive(Debug)]
pub(in crate::driver) struct DecodedObject {
    pub(in crate::driver) key: String,
    version: Option<String>,
    pub(in crate::driver) change: WatchedChange,
}

impl Versioned for DecodedObject {
    fn version(&self) -> Option<&str> {
        self.version.as_deref()
    }
}

pub(super) fn decode_node(text: &str, interners: &mut Interners) -> Result<DecodedObject, ReadError> {
    let node: Node = decode_fast(&OBJECT, text)?;
    let (key, version) = key_and_version(&node.metadata);

    let info = parse_node(&node, interners)?;
    let raw = serde_json::from_str(text)?;
    Ok(DecodedObject { key, version, change: WatchedChange::Node(Arc::new(info), raw) })
}

pub(super) fn decode_pod(text: &str, interners: &mut Interners) -> Result<DecodedObject, ReadError> {
    decode_projected_pod(&POD, text, interners)
}

pub(super) fn decode_lean_pod(text: &str, interners: &mut Interners) -> Result<DecodedObject, ReadError> {
    decode_projected_pod(&LEAN_POD, text, interners)
}

fn decode_projected_pod(
    projection: &JsonProjection,
    text: &str,
    interners: &mut Interners,
) -> Result<DecodedObject, ReadError> {
    let mut pod: Pod = decode_fast(projection, text)?;
    preserve_workload_ref(&mut pod, text);
    let (key, version) = key_and_version(&pod.metadata);

    let info = parse_pod(pod, interners)?;
    Ok(DecodedObject { key, version, change: WatchedChange::Pod(Arc::new(info)) })
}

/// Decodes an object of any other kind. `to_change` gets its key and the object.
pub(super) fn decode_object<K: HasMetadata + DeserializeOwned>(
    text: &str,
    to_change: fn(String, K) -> WatchedChange,
) -> Result<DecodedObject, ReadError> {
    let mut object: K = OBJECT.decode(text)?;
    let (key, version) = key_and_version(object.object_meta_mut());

    let change = to_change(key.clone(), object);
    Ok(DecodedObject { key, version, change })
}

/// Decodes with this crate's own copy of the decoder, since the shared one is optimized for size.
fn decode_fast<K: DeserializeOwned>(projection: &JsonProjection, text: &str) -> Result<K, ReadError> {
    if let Some(projected) = projection.sift(text)
        && let Ok(object) = serde_json::from_str(&projected)
    {
        return Ok(object);
    }

    // The shared decoder is more lenient, and reports the error if it fails too.
    projection.decode(text)
}

/// Returns an object's key and resourceVersion.
fn key_and_version(metadata: &ObjectMeta) -> (String, Option<String>) {
    (Key::from(metadata).to_string(), metadata.resource_version.clone())
}
