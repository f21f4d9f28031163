//! A pod worker's writes to the API server.

use http::StatusCode;
use k8s_openapi::api::core::v1::Pod;
use kube::{
    Resource,
    api::{DeleteParams, Patch, PatchParams, Preconditions, Request},
};
use serde_json::{Value, json};

use super::{PodOperationResult, PodSnapshot, claims};
use crate::{
    Error, Result,
    pod::{mirror::is_static, spec::pod_ref},
};

/// Sends a status patch. For a finished pod, unprepares its ResourceClaims first.
pub(crate) async fn send_status(
    snapshot: PodSnapshot,
    change: Value,
    is_terminal: bool,
) -> PodOperationResult {
    if is_terminal && snapshot.running.is_empty() {
        claims::unprepare(&snapshot).await;
    }
    PodOperationResult::Reported(patch_status(&snapshot, change).await)
}

/// Sends a strategic merge patch of the status, and returns the updated pod as JSON.
async fn patch_status(snapshot: &PodSnapshot, status: Value) -> Result<String> {
    let reference = pod_ref(&snapshot.pod);
    let mut patch = json!({});
    // The UID ensures that a new pod with the same name is not patched. A static pod's is not sent, because its
    // mirror pod has a different one.
    if !is_static(&snapshot.pod) {
        patch["metadata"] = json!({"uid": reference.uid});
    }
    patch["status"] = status;

    // A typed `Api` would decode the response, which the worker mostly does not need.
    let pods = Request::new(Pod::url_path(&(), Some(&reference.namespace)));
    let request = pods
        .patch_subresource("status", &reference.name, &PatchParams::default(), &Patch::Strategic(patch))
        .map_err(kube::Error::BuildRequest)?;
    Ok(snapshot.context.client.request_text(request).await?)
}

/// Deletes a fully terminated pod from the API server. Succeeds if the pod is already gone.
pub(super) async fn delete_pod(snapshot: &PodSnapshot) -> Result<()> {
    let reference = pod_ref(&snapshot.pod);
    let pods = Request::new(Pod::url_path(&(), Some(&reference.namespace)));
    let params = DeleteParams {
        grace_period_seconds: Some(0),
        preconditions: Some(Preconditions { uid: Some(reference.uid), resource_version: None }),
        ..DeleteParams::default()
    };
    let request = pods.delete(&reference.name, &params).map_err(kube::Error::BuildRequest)?;

    match snapshot.context.client.request_text(request).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.code == StatusCode::NOT_FOUND => Ok(()),
        // The UID differs: another pod has taken the name.
        Err(kube::Error::Api(status)) if status.code == StatusCode::CONFLICT => Ok(()),
        Err(error) => Err(Error::from(error)),
    }
}
