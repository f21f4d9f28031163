//! One object as YAML, and what the page needs to know of it.

use kube::Client;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::{Result, invalid};
use crate::target::{Target, items, text};

#[derive(Deserialize)]
pub(super) struct Show {
    target: Target,
    /// Whether the values of a Secret are wanted.
    #[serde(default)]
    reveal: bool,
}

pub(super) async fn show(client: &Client, Show { target, reveal }: Show) -> Result<Value> {
    let mut object: Value = target.get(client).await?;
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.remove("managedFields");
    }
    let hidden = !reveal && target.group.is_empty() && object["kind"] == "Secret";
    if hidden {
        hide(&mut object);
    }
    let (spec, is_pod) = (&object["spec"], target.group.is_empty() && object["kind"] == "Pod");
    let containers = ["containers", "initContainers", "ephemeralContainers"].map(|list| items(&spec[list]));
    let containers: Vec<_> =
        containers.into_iter().flatten().filter(|_| is_pod).map(|it| &it["name"]).collect();
    Ok(json!({
        "yaml": serde_saphyr::to_string(&object).map_err(invalid)?, "hidden": hidden, "uid": text(&object["metadata"]["uid"]),
        "containers": containers, "unscheduled": is_pod && spec["nodeName"].is_null(), "cordoned": spec["unschedulable"] == true,
        "replicas": spec["replicas"].as_u64(), "selector": selector(&spec["selector"]),
    }))
}

/// Annotations too: `kubectl apply` and others keep a copy of the object there.
fn hide(secret: &mut Value) {
    for place in ["/data", "/metadata/annotations"] {
        let values = secret.pointer_mut(place).and_then(Value::as_object_mut);
        values.into_iter().flatten().for_each(|(_, value)| *value = "(hidden)".into());
    }
}

/// A workload's or a Service's selector of pods, as a query has it.
fn selector(selector: &Value) -> String {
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
