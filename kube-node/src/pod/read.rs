//! Deserializes pods received from the API server.

use k8s_openapi::api::core::v1::Pod;
use kube_ctrl_informer::JsonProjection::{self, Nothing, Within};
use kube_ctrl_informer::ReadError;

/// A JSON filter that drops `managedFields`, which takes more memory when decoded than the rest of the pod.
const WITHOUT_MANAGED_FIELDS: JsonProjection = Within(&[("metadata", Within(&[("managedFields", Nothing)]))]);

/// Deserializes a pod without its `managedFields`.
pub(crate) fn decode_pod(text: &str) -> Result<Pod, ReadError> {
    WITHOUT_MANAGED_FIELDS.decode(text)
}
