//! Returns one object as YAML, with the fields that the page needs.
//!
//! The object may be of any kind, and is shown even if it does not fit its kind's type, so that it can be repaired.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::Client;
use kube_api_values::json::text;
use kube_ctrl_json::from_value;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::diagnosis::Container;
use crate::diagnosis::object::{
    Labels, Metadata, PodExt, decode_typed, format_label_selector, format_labels,
};
use crate::edit::to_yaml;
use crate::error::Result;
use crate::target::ResourceRef;

const DEFAULT_CONTAINER_ANNOTATION: &str = "kubectl.kubernetes.io/default-container";

#[derive(Deserialize)]
pub(super) struct ObjectRequest {
    target: ResourceRef,
    /// Whether to include a Secret's values.
    #[serde(default)]
    reveal: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ObjectResponse {
    yaml: String,
    /// Whether a Secret's values are redacted.
    hidden: bool,
    uid: String,
    containers: Vec<ContainerChoice>,
    default_container: Option<String>,
    /// Whether the object is a pod without a node.
    unscheduled: bool,
    cordoned: bool,
    replicas: Option<u64>,
    /// The label selector as a query, or empty if the object has none.
    selector: String,
}

/// One of a pod's containers that the user can choose.
#[derive(Serialize)]
struct ContainerChoice {
    name: String,
    role: &'static str,
    running: bool,
}

pub(super) async fn show(client: &Client, request: ObjectRequest) -> Result<ObjectResponse> {
    let mut object: Value = request.target.get(client).await?;
    let is_core = request.target.group.is_empty();

    let is_hidden = is_core && object["kind"] == "Secret" && !request.reveal;
    if is_hidden {
        redact_secret(&mut object);
    }

    // A pod that cannot be decoded has no containers to offer. Its summary says why.
    let pod = if is_core && object["kind"] == "Pod" { decode_typed::<Pod>(&object).ok() } else { None };
    let pod = pod.as_ref();
    let containers = pod.map_or_default(Container::all).iter().map(describe_container).collect();
    let default_container = pod.and_then(|pod| pod.annotation(DEFAULT_CONTAINER_ANNOTATION));

    // Custom resources have `replicas` and `selector` too, so these are not read through a type.
    let spec = &object["spec"];
    Ok(ObjectResponse {
        yaml: to_yaml(object.clone())?,
        hidden: is_hidden,
        uid: text(&object["metadata"]["uid"]).to_owned(),
        containers,
        default_container: default_container.map(str::to_owned),
        unscheduled: pod.is_some_and(|pod| pod.node_name().is_empty()),
        cordoned: spec["unschedulable"] == true,
        replicas: spec["replicas"].as_u64(),
        selector: format_any_selector(&spec["selector"]),
    })
}

fn describe_container(container: &Container<'_>) -> ContainerChoice {
    ContainerChoice {
        name: container.name().to_owned(),
        role: container.noun(),
        running: container.is_running(),
    }
}

/// Formats a plain map of labels or a `LabelSelector`. Returns an empty string for anything else.
fn format_any_selector(selector: &Value) -> String {
    if let Ok(labels) = from_value::<Labels>(selector) {
        format_labels(&labels)
    } else if let Ok(selector) = from_value::<LabelSelector>(selector) {
        format_label_selector(&selector)
    } else {
        String::new()
    }
}

/// Redacts a Secret's data. Annotations are redacted too, because tools such as `kubectl apply` store a copy
/// of the object there.
fn redact_secret(secret: &mut Value) {
    for pointer in ["/data", "/metadata/annotations"] {
        let Some(Value::Object(map)) = secret.pointer_mut(pointer) else { continue };
        for value in map.values_mut() {
            *value = "(hidden)".into();
        }
    }
}
