//! Resolves the downward API's `fieldRef` and `resourceFieldRef` selectors to text.

use std::{collections::BTreeMap, net::IpAddr};

use k8s_openapi::{
    api::core::v1::{ObjectFieldSelector, Pod, ResourceFieldSelector, ResourceRequirements},
    apimachinery::pkg::api::resource::Quantity,
};
use kube_api_values::quote::go_quote;

use super::{
    quantity,
    resources::{limit_of, request_or_limit, spec_pod_resources},
    spec,
};
use crate::{Error, Result};

/// The values that the downward API exposes in addition to the pod object.
#[derive(Debug, Clone, Default)]
pub(crate) struct DownwardApiContext {
    pub(crate) node_name: String,
    pub(crate) node_ips: Vec<IpAddr>,
    pub(crate) pod_ips: Vec<IpAddr>,
    /// The node's allocatable resources, which stand in for limits that are not set.
    pub(crate) allocatable: BTreeMap<String, Quantity>,
}

fn join_ips(ips: &[IpAddr]) -> String {
    ips.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(",")
}

fn first_ip(ips: &[IpAddr]) -> String {
    ips.first().map(IpAddr::to_string).unwrap_or_default()
}

/// Resolves a `fieldRef` to its value for environment variables and downward API volumes.
pub(crate) fn resolve_field_ref(
    pod: &Pod,
    selector: &ObjectFieldSelector,
    context: &DownwardApiContext,
) -> Result<String> {
    let meta = &pod.metadata;
    let path = selector.field_path.as_str();
    if let Some((map, key)) = path.strip_suffix("']").and_then(|p| p.split_once("['")) {
        let map = match map {
            "metadata.labels" => &meta.labels,
            "metadata.annotations" => &meta.annotations,
            _ => return Err(Error::Invalid(format!("fieldPath {path:?} does not support subscript"))),
        };
        return Ok(map.as_ref().and_then(|m| m.get(key)).cloned().unwrap_or_default());
    }
    Ok(match path {
        "metadata.name" => meta.name.clone().unwrap_or_default(),
        "metadata.namespace" => meta.namespace.clone().unwrap_or_default(),
        "metadata.uid" => meta.uid.clone().unwrap_or_default(),
        "metadata.labels" => format_map(meta.labels.as_ref()),
        "metadata.annotations" => format_map(meta.annotations.as_ref()),
        "spec.nodeName" => context.node_name.clone(),
        "spec.serviceAccountName" => {
            pod.spec.as_ref().and_then(|s| s.service_account_name.clone()).unwrap_or_default()
        }
        "status.hostIP" => first_ip(&context.node_ips),
        "status.hostIPs" => join_ips(&context.node_ips),
        "status.podIP" => first_ip(&context.pod_ips),
        "status.podIPs" => join_ips(&context.pod_ips),
        other => return Err(Error::Invalid(format!("unsupported fieldPath: {other}"))),
    })
}

/// Formats a map as sorted `key="value"` lines.
fn format_map(map: Option<&BTreeMap<String, String>>) -> String {
    let lines = map.into_iter().flatten().map(|(k, v)| format!("{k}={}", go_quote(v)));
    lines.collect::<Vec<_>>().join("\n")
}

/// Resolves a `resourceFieldRef`. `default_container` is used if the selector names no container.
pub(crate) fn resolve_resource_field_ref(
    pod: &Pod,
    selector: &ResourceFieldSelector,
    default_container: Option<&str>,
    context: &DownwardApiContext,
) -> Result<String> {
    let container = match selector.container_name.as_deref() {
        Some(name) if !name.is_empty() => name,
        _ => default_container.unwrap_or_default(),
    };
    let resources = container_resources(pod, container)?;

    let amount = match selector.resource.split_once('.') {
        // A container without a limit may use as much as its pod, or else as much as the node.
        Some(("limits", name)) if is_supported_resource(name) => nonzero_limit(resources, name)
            .or_else(|| nonzero_limit(spec_pod_resources(pod), name))
            .or_else(|| context.allocatable.get(name)),
        Some(("requests", name)) if is_supported_resource(name) => request_or_limit(resources, name),
        _ => return Err(Error::Invalid(format!("unsupported container resource : {}", selector.resource))),
    };
    let Some(amount) = amount else { return Ok("0".to_owned()) };

    let divisor = selector.divisor.clone().unwrap_or_else(|| Quantity("1".to_owned()));
    Ok(quantity::divided(amount, &divisor))
}

/// Returns the resources of the container with this name. An ephemeral container has none.
fn container_resources<'a>(pod: &'a Pod, name: &str) -> Result<Option<&'a ResourceRequirements>> {
    if let Some(container) = spec::regular_containers(pod).find(|container| container.name == name) {
        return Ok(container.resources.as_ref());
    }

    let mut ephemeral = pod.spec.iter().flat_map(|spec| spec.ephemeral_containers.iter().flatten());
    if ephemeral.any(|container| container.name == name) {
        return Ok(None);
    }
    Err(Error::Invalid(format!("container {name} not found")))
}

fn is_supported_resource(name: &str) -> bool {
    matches!(name, "cpu" | "memory" | "ephemeral-storage") || name.starts_with("hugepages-")
}

fn nonzero_limit<'a>(resources: Option<&'a ResourceRequirements>, name: &str) -> Option<&'a Quantity> {
    limit_of(resources, name).filter(|limit| quantity::millis(limit) != 0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn downward_api_labels_use_go_quoting() {
        let check = |value: &str, expected: &str| {
            let map = BTreeMap::from([("a".to_owned(), "1".to_owned()), ("k".to_owned(), value.to_owned())]);
            assert_eq!(format_map(Some(&map)), format!("a=\"1\"\nk={expected}"));
        };
        check("it's", r#""it's""#);
        check("{\"a\": 1}\n\t\\", r#""{\"a\": 1}\n\t\\""#);
        check("\0\u{7}\u{b}\u{7f}", r#""\x00\a\v\x7f""#);
        check("\u{e9}e\u{301}\u{1f600}", "\"\u{e9}e\u{301}\u{1f600}\"");
        check("\u{a0}\u{85}\u{200b}", r#""\u00a0\u0085\u200b""#);
        check("\u{e000}\u{e0001}", r#""\ue000\U000e0001""#);
    }

    #[test]
    fn downward_api_unset_limit_defaults_to_node_allocatable() {
        let pod: Pod = serde_json::from_value(json!({"metadata": {}, "spec": {"containers": [{"name": "c",
            "resources": {"limits": {"cpu": "1500m", "memory": "0"}, "requests": {"cpu": "250m"}}}]}}))
        .unwrap();
        let allocatable = ["cpu", "memory"].map(|name| (name.to_owned(), Quantity("8Mi".to_owned())));
        let context = DownwardApiContext { allocatable: allocatable.into(), ..DownwardApiContext::default() };
        let check = |resource: &str, divisor: &str, expected: Option<&str>| {
            let selector = ResourceFieldSelector {
                resource: resource.to_owned(),
                divisor: Some(Quantity(divisor.to_owned())),
                container_name: Some("c".to_owned()),
            };
            let found = super::resolve_resource_field_ref(&pod, &selector, None, &context).ok();
            assert_eq!(found.as_deref(), expected, "{resource} by {divisor}");
        };
        check("limits.cpu", "0", Some("2"));
        check("limits.cpu", "1m", Some("1500"));
        check("requests.cpu", "1", Some("1"));
        check("limits.memory", "1Mi", Some("8"));
        check("requests.memory", "1", Some("0"));
        check("limits.hugepages-2Mi", "1", Some("0"));
        check("limits.dongles", "1", None);
        check("cpu", "1", None);
    }
}
