//! Returns one object as YAML, with the fields that the page needs.

use kube::Client;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::{Result, invalid};
use crate::target::{ResourceRef, items, text};

#[derive(Deserialize)]
pub(super) struct ObjectRequest {
    target: ResourceRef,
    /// Whether to include a Secret's values.
    #[serde(default)]
    reveal: bool,
}

pub(super) async fn show(client: &Client, ObjectRequest { target, reveal }: ObjectRequest) -> Result<Value> {
    let mut object: Value = target.get(client).await?;
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.remove("managedFields");
    }
    let hidden = !reveal && target.group.is_empty() && object["kind"] == "Secret";
    if hidden {
        redact_secret(&mut object);
    }
    let (spec, is_pod) = (&object["spec"], target.group.is_empty() && object["kind"] == "Pod");
    let containers = ["containers", "initContainers", "ephemeralContainers"].map(|list| items(&spec[list]));
    let containers: Vec<_> =
        containers.into_iter().flatten().filter(|_| is_pod).map(|it| &it["name"]).collect();
    Ok(json!({
        "yaml": serde_saphyr::to_string(&object).map_err(invalid)?, "hidden": hidden, "uid": text(&object["metadata"]["uid"]),
        "containers": containers, "unscheduled": is_pod && spec["nodeName"].is_null(), "cordoned": spec["unschedulable"] == true,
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

/// Formats a workload's or Service's pod selector as a `labelSelector` query string.
fn selector_string(selector: &Value) -> String {
    let labels = selector.get("matchLabels").unwrap_or(selector).as_object().into_iter().flatten();
    let labels = labels.filter_map(|(key, value)| Some(format!("{key}={}", value.as_str()?)));
    let expressions = items(&selector["matchExpressions"]).iter().map(|it| {
        let (key, values) =
            (text(&it["key"]), Vec::from_iter(items(&it["values"]).iter().map(text)).join(","));
        match text(&it["operator"]) {
            "Exists" => key.to_owned(),
            "DoesNotExist" => format!("!{key}"),
            operator => format!("{key} {} ({values})", operator.to_lowercase()),
        }
    });
    Vec::from_iter(labels.chain(expressions)).join(",")
}
