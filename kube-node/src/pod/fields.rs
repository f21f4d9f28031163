//! Downward API: fields and resources of the pod as text.

use std::{collections::BTreeMap, net::IpAddr};

use k8s_openapi::{
    api::core::v1::{Container, ObjectFieldSelector, Pod, ResourceFieldSelector},
    apimachinery::pkg::api::resource::Quantity,
};

use super::{quantity, spec};
use crate::{Error, Result};

/// What fields may ask for besides the pod itself.
#[derive(Debug, Clone, Default)]
pub(crate) struct FieldContext {
    pub(crate) node_name: String,
    pub(crate) node_ips: Vec<IpAddr>,
    pub(crate) pod_ips: Vec<IpAddr>,
    /// The node's allocatable amounts: what an absent limit means.
    pub(crate) allocatable: BTreeMap<String, Quantity>,
}

fn joined(ips: &[IpAddr]) -> String {
    ips.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(",")
}

fn first(ips: &[IpAddr]) -> String {
    ips.first().map(IpAddr::to_string).unwrap_or_default()
}

/// The value of a field, as environment variables and downward API files have it.
pub(crate) fn field(pod: &Pod, selector: &ObjectFieldSelector, context: &FieldContext) -> Result<String> {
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
        "metadata.labels" => map_lines(meta.labels.as_ref()),
        "metadata.annotations" => map_lines(meta.annotations.as_ref()),
        "spec.nodeName" => context.node_name.clone(),
        "spec.serviceAccountName" => {
            pod.spec.as_ref().and_then(|s| s.service_account_name.clone()).unwrap_or_default()
        }
        "status.hostIP" => first(&context.node_ips),
        "status.hostIPs" => joined(&context.node_ips),
        "status.podIP" => first(&context.pod_ips),
        "status.podIPs" => joined(&context.pod_ips),
        other => return Err(Error::Invalid(format!("unsupported fieldPath: {other}"))),
    })
}

/// One `key="value"` per line, sorted.
fn map_lines(map: Option<&BTreeMap<String, String>>) -> String {
    let lines = map.into_iter().flatten().map(|(k, v)| format!("{k}={}", quoted(v)));
    lines.collect::<Vec<_>>().join("\n")
}

/// Text in quotes with the escapes of Go, which readers of these files undo.
fn quoted(text: &str) -> String {
    let escaped = text.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        '\n' => "\\n".to_owned(),
        '\r' => "\\r".to_owned(),
        '\t' => "\\t".to_owned(),
        '\u{7}' => "\\a".to_owned(),
        '\u{8}' => "\\b".to_owned(),
        '\u{b}' => "\\v".to_owned(),
        '\u{c}' => "\\f".to_owned(),
        ' ' => " ".to_owned(),
        c if c.is_ascii_control() => format!("\\x{:02x}", u32::from(c)),
        c if c.is_control() || c.is_whitespace() || is_invisible(c) => format!("\\u{:04x}", u32::from(c)),
        c => c.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

/// Characters that only direct how others are shown.
fn is_invisible(c: char) -> bool {
    matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}')
}

/// The value of a container's resource; `own` is the container that asks.
pub(crate) fn resource(
    pod: &Pod,
    selector: &ResourceFieldSelector,
    own: Option<&str>,
    context: &FieldContext,
) -> Result<String> {
    let name = selector.container_name.as_deref().filter(|n| !n.is_empty()).or(own).unwrap_or_default();
    let all = spec::containers(pod);
    let container = all.iter().find(|c| c.name() == name);
    let container = container.ok_or_else(|| Error::Invalid(format!("container {name} not found")))?;
    let divisor = selector
        .divisor
        .clone()
        .filter(|d| !matches!(d.0.as_str(), "" | "0"))
        .unwrap_or(Quantity("1".to_owned()));
    let amount = amount_of(pod, &container.spec, &selector.resource, context);
    let amount = amount
        .ok_or_else(|| Error::Invalid(format!("unsupported container resource : {}", selector.resource)))?;
    Ok(quantity::divided(&amount, &divisor))
}

fn amount_of(pod: &Pod, container: &Container, resource: &str, context: &FieldContext) -> Option<Quantity> {
    let (list, name) = resource.split_once('.')?;
    if !matches!(name, "cpu" | "memory" | "ephemeral-storage") && !name.starts_with("hugepages-") {
        return None;
    }
    let resources = container.resources.clone().unwrap_or_default();
    let get = |map: Option<BTreeMap<String, Quantity>>| map.and_then(|m| m.get(name).cloned());
    let is_limit = |amount: &Quantity| quantity::millis(amount) != 0;
    let of_pod = || get(pod.spec.as_ref()?.resources.clone()?.limits).filter(is_limit);
    match list {
        "limits" => get(resources.limits)
            .filter(is_limit)
            .or_else(of_pod)
            .or_else(|| context.allocatable.get(name).cloned()),
        "requests" => get(resources.requests).or_else(|| get(resources.limits)),
        _ => return None,
    }
    .or_else(|| Some(Quantity("0".to_owned())))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn labels_are_lines_that_go_can_read() {
        let check = |value: &str, expected: &str| {
            let map = BTreeMap::from([("a".to_owned(), "1".to_owned()), ("k".to_owned(), value.to_owned())]);
            assert_eq!(map_lines(Some(&map)), format!("a=\"1\"\nk={expected}"));
        };
        check("it's", r#""it's""#);
        check("{\"a\": 1}\n\t\\", r#""{\"a\": 1}\n\t\\""#);
        check("\0\u{7}\u{b}\u{7f}", r#""\x00\a\v\x7f""#);
        check("\u{e9}e\u{301}\u{1f600}", "\"\u{e9}e\u{301}\u{1f600}\"");
        check("\u{a0}\u{85}\u{200b}", r#""\u00a0\u0085\u200b""#);
    }

    #[test]
    fn a_limit_that_is_not_set_is_the_nodes() {
        let pod: Pod = serde_json::from_value(json!({"metadata": {}, "spec": {"containers": [{"name": "c",
            "resources": {"limits": {"cpu": "1500m", "memory": "0"}, "requests": {"cpu": "250m"}}}]}}))
        .unwrap();
        let allocatable = ["cpu", "memory"].map(|name| (name.to_owned(), Quantity("8Mi".to_owned())));
        let context = FieldContext { allocatable: allocatable.into(), ..FieldContext::default() };
        let check = |resource: &str, divisor: &str, expected: Option<&str>| {
            let selector = ResourceFieldSelector {
                resource: resource.to_owned(),
                divisor: Some(Quantity(divisor.to_owned())),
                container_name: Some("c".to_owned()),
            };
            let found = super::resource(&pod, &selector, None, &context).ok();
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
