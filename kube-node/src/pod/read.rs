//! Pods as the API server sends them.

use k8s_openapi::api::core::v1::Pod;
use kube_ctrl_informer::Sieve::{self, Nothing, Within};
use kube_ctrl_informer::{ReadError, decode};
use serde_json::value::RawValue;

/// Decoded, the record of who wrote which field takes more room than all the rest.
const UNOWNED: Sieve = Within(&[("metadata", Within(&[("managedFields", Nothing)]))]);

/// Reads a pod without that record.
pub(crate) fn text(text: &str) -> Result<Pod, ReadError> {
    let sifted = UNOWNED.sift(text);
    let text = sifted.as_deref().unwrap_or(text);
    serde_json::from_str(text).or_else(|_| decode(serde_json::from_str(text)?))
}

/// The same of one that is kept. Each list has room for four when it has been read, and a copy for no more than it holds.
pub(crate) fn read(whole: &RawValue) -> Result<Pod, ReadError> {
    text(whole.get()).map(|pod| Pod::clone(&pod))
}
