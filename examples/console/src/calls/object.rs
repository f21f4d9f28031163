//! Returns one object as YAML, with the fields that the page needs.

use kube::Client;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::diagnosis::Container;
use crate::diagnosis::object::selector_string;
use crate::edit::to_yaml;
use crate::error::Result;
use crate::target::{ResourceRef, text};

#[derive(Deserialize)]
pub(super) struct ObjectRequest {
    target: ResourceRef,
    /// Whether to include a Secret's values.
    #[serde(default)]
    reveal: bool,
}

pub(super) async fn show(client: &Client, ObjectRequest { target, reveal }: ObjectRequest) -> Result<Value> {
    let mut object: Value = target.get(client).await?;
    let hidden = !reveal && target.group.is_empty() && object["kind"] == "Secret";
    if hidden {
        redact_secret(&mut object);
    }
    let spec = &object["spec"];
    let is_pod = target.group.is_empty() && object["kind"] == "Pod";
    let containers = if is_pod { Container::all(&object) } else { Vec::new() };
    let describe =
        |it: &Container<'_>| json!({"name": it.name(), "role": it.noun(), "running": it.is_running()});
    Ok(json!({
        "yaml": to_yaml(object.clone())?, "hidden": hidden, "uid": text(&object["metadata"]["uid"]),
        "containers": Vec::from_iter(containers.iter().map(describe)),
        "defaultContainer": object["metadata"]["annotations"]["kubectl.kubernetes.io/default-container"],
        "unscheduled": is_pod && spec["nodeName"].is_null(), "cordoned": spec["unschedulable"] == true,
        "replicas": spec["replicas"].as_u64(), "selector": selector_string(&spec["selector"]),
    }))
}

/// Redacts a Secret's data. Annotations are redacted too, because tools such as `kubectl apply` store a copy
/// of the object there.
fn redact_secret(secret: &mut Value) {
    for pointer in ["/data", "/metadata/annotations"] {
        let values = secret.pointer_mut(pointer).and_then(Value::as_object_mut);
        values.into_iter().flatten().for_each(|(_, value)| *value = "(hidden)".into());
    }
}
