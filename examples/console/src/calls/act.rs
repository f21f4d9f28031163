//! The console's write actions: scale, restart, cordon and delete.

use http::Method;
use kube::Client;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::{Result, invalid};
use crate::target::{FIELD_MANAGER, ResourceRef, fetch, with_json_body};

#[derive(Deserialize)]
pub(super) struct ActionRequest {
    target: ResourceRef,
    /// The UID of the object that the user saw. A newer object with the same name is not modified.
    uid: String,
    action: ObjectWriteAction,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum ObjectWriteAction {
    Scale(u32),
    /// Restarts a workload. Holds the `restartedAt` timestamp, as set by `kubectl rollout restart`.
    Restart(String),
    Cordon(bool),
    Delete(()),
}

pub(super) async fn perform(
    client: &Client,
    ActionRequest { target, uid, action }: ActionRequest,
) -> Result<Value> {
    if uid.is_empty() {
        return Err(invalid("a UID is required"));
    }
    let patch = |spec: Value| (Method::PATCH, json!({"metadata": {"uid": uid}, "spec": spec}));
    let (subresource, (method, body)) = match action {
        ObjectWriteAction::Scale(replicas) => ("scale", patch(json!({"replicas": replicas}))),
        ObjectWriteAction::Restart(at) => (
            "",
            patch(
                json!({"template": {"metadata": {"annotations": {"kubectl.kubernetes.io/restartedAt": at}}}}),
            ),
        ),
        ObjectWriteAction::Cordon(is_on) => ("", patch(json!({"unschedulable": is_on.then_some(true)}))),
        ObjectWriteAction::Delete(()) => {
            ("", (Method::DELETE, json!({"preconditions": {"uid": uid}, "propagationPolicy": "Background"})))
        }
    };
    let manager = if method == Method::PATCH { FIELD_MANAGER } else { "" };
    let request = target.object()?.request(subresource, &[("fieldManager", manager)])?;
    fetch(client, with_json_body(request, method, &body)).await.map(|_| json!({}))
}
