//! The writes.

use http::Method;
use kube::Client;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::{Result, invalid};
use crate::target::{Target, fetch, writing};

#[derive(Deserialize)]
pub(super) struct Act {
    target: Target,
    /// Of the object that the user has seen: another one of its name is left alone.
    uid: String,
    action: Action,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Action {
    Scale(u32),
    /// With the time, as `kubectl rollout restart` notes it.
    Restart(String),
    Cordon(bool),
    Delete(()),
}

pub(super) async fn perform(client: &Client, Act { target, uid, action }: Act) -> Result<Value> {
    if uid.is_empty() {
        return Err(invalid("a UID is required"));
    }
    let patch = |spec: Value| (Method::PATCH, json!({"metadata": {"uid": uid}, "spec": spec}));
    let (subresource, (method, body)) = match action {
        Action::Scale(replicas) => ("scale", patch(json!({"replicas": replicas}))),
        Action::Restart(at) => (
            "",
            patch(
                json!({"template": {"metadata": {"annotations": {"kubectl.kubernetes.io/restartedAt": at}}}}),
            ),
        ),
        Action::Cordon(is_on) => ("", patch(json!({"unschedulable": is_on.then_some(true)}))),
        Action::Delete(()) => {
            ("", (Method::DELETE, json!({"preconditions": {"uid": uid}, "propagationPolicy": "Background"})))
        }
    };
    let manager = if method == Method::PATCH { "kube-console" } else { "" };
    let request = target.object()?.request(subresource, &[("fieldManager", manager)])?;
    fetch(client, writing(request, method, &body)).await.map(|_| json!({}))
}
