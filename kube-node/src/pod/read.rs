//! Pods as the API server sends them.

use k8s_openapi::api::core::v1::Pod;
use kube_ctrl_informer::ReadError;
use kube_ctrl_informer::Sieve::{self, Nothing, Within};

/// Decoded, the record of who wrote which field takes more room than all the rest.
const UNOWNED: Sieve = Within(&[("metadata", Within(&[("managedFields", Nothing)]))]);

/// Reads a pod without that record.
pub(crate) fn read(text: &str) -> Result<Pod, ReadError> {
    UNOWNED.decode(text)
}
