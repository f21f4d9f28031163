//! The console's write actions: scale, restart, cordon and delete.

use http::Method;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{DeleteOptions, Preconditions};
use kube::Client;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::error::{Result, invalid};
use crate::target::{FIELD_MANAGER, ResourceRef, fetch, with_json_body};

#[derive(Deserialize)]
pub(super) struct ActionRequest {
    target: ResourceRef,
    /// The UID of the object that the user saw. A newer object with the same name is not modified.
    uid: String,
    action: Action,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Action {
    Scale(u32),
    /// Restarts a workload. Holds the `restartedAt` timestamp, as set by `kubectl rollout restart`.
    Restart(String),
    /// Cordons a node, or uncordons it if the value is false.
    Cordon(bool),
    /// Holds a unit, so that it is an object like the others: `{"delete": null}`.
    Delete(()),
}

/// An empty JSON object.
#[derive(Serialize)]
pub(super) struct ActionResponse {}

pub(super) async fn perform(client: &Client, request: ActionRequest) -> Result<ActionResponse> {
    if request.uid.is_empty() {
        return Err(invalid("a UID is required"));
    }

    match &request.action {
        Action::Scale(replicas) => request.patch_spec(client, "scale", json!({"replicas": replicas})).await?,
        Action::Restart(time) => {
            let annotations = json!({"kubectl.kubernetes.io/restartedAt": time});
            let spec = json!({"template": {"metadata": {"annotations": annotations}}});
            request.patch_spec(client, "", spec).await?;
        }
        Action::Cordon(is_cordoned) => {
            // In a merge patch, null removes the field.
            let unschedulable = if *is_cordoned { Value::Bool(true) } else { Value::Null };
            request.patch_spec(client, "", json!({"unschedulable": unschedulable})).await?;
        }
        Action::Delete(()) => request.delete(client).await?,
    }
    Ok(ActionResponse {})
}

impl ActionRequest {
    async fn patch_spec(&self, client: &Client, subresource: &str, spec: Value) -> Result<()> {
        // A UID cannot be changed, so the patch fails on another object of the same name.
        let patch = json!({"metadata": {"uid": self.uid}, "spec": spec});
        let request = self.target.object()?.request(subresource, &[("fieldManager", FIELD_MANAGER)])?;
        fetch(client, with_json_body(request, Method::PATCH, &patch)).await?;
        Ok(())
    }

    async fn delete(&self, client: &Client) -> Result<()> {
        let options = DeleteOptions {
            preconditions: Some(Preconditions { uid: Some(self.uid.clone()), resource_version: None }),
            propagation_policy: Some("Background".to_owned()),
            ..DeleteOptions::default()
        };
        let request = self.target.object()?.request("", &[])?;
        fetch(client, with_json_body(request, Method::DELETE, &json!(options))).await?;
        Ok(())
    }
}
