//! Pods as the API server sends them.

use k8s_openapi::api::core::v1::Pod;
use kube_ctrl_informer::Sieve::{self, Nothing, Within};
use kube_ctrl_informer::{ReadError, decode};
use serde_json::value::RawValue;

/// Decoded, the record of who wrote which field takes more room than all the rest.
const UNOWNED: Sieve = Within(&[("metadata", Within(&[("managedFields", Nothing)]))]);

/// Reads a pod without that record.
pub(crate) fn read(text: &RawValue) -> Result<Pod, ReadError> {
    let sifted = UNOWNED.sift(text.get()).and_then(|text| serde_json::from_str::<Pod>(&text).ok());
    // Each list has room for four when it has been read, and a copy for no more than it holds.
    sifted.as_ref().map_or_else(|| decode(text), |pod| Ok(pod.clone()))
}
