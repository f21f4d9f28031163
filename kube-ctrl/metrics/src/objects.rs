//! Renders usage as NodeMetrics and PodMetrics objects, lists and tables.

use jiff::Timestamp;
use kube_api_values::quantity::Quantity;
use serde_json::{Value, json};

use crate::route::{GROUP, MetricsKind};
use crate::source::NodeOrPod;
use crate::store::ResourceUsage;

/// A node with its usage, or a pod with the usage of each container.
#[derive(Debug)]
pub(crate) struct ObjectUsage {
    pub(crate) kind: MetricsKind,
    pub(crate) object: NodeOrPod,
    /// Usage by container name. A node has one entry without a name.
    pub(crate) usage: Vec<(Option<String>, ResourceUsage)>,
}

fn format_cpu(nanocores: u64) -> String {
    Quantity::from(0).with_nanos(nanocores.into()).to_string()
}

fn format_memory(bytes: u64) -> String {
    // Parse a quantity with a binary suffix, since parsing is the only way to get the `BinarySI` format.
    let binary: Quantity = "1Ki".parse().unwrap_or(Quantity::from(0));
    binary.with_nanos(i128::from(bytes) * 1_000_000_000).to_string()
}

fn resources(usage: &ResourceUsage) -> Value {
    json!({"cpu": format_cpu(usage.cpu), "memory": format_memory(usage.memory)})
}

/// Formats milliseconds since the Unix epoch as an RFC 3339 time with whole seconds.
fn format_time(at: i64) -> String {
    format!("{:.0}", Timestamp::from_millisecond(at).unwrap_or_default())
}

/// Formats milliseconds as a Go duration, such as `15.02s` or `1m0s`.
fn format_duration(millis: i64) -> String {
    kube_api_values::duration::format(jiff::SignedDuration::from_millis(millis.max(0)))
}

impl MetricsKind {
    fn name(self) -> &'static str {
        match self {
            Self::Node => "NodeMetrics",
            Self::Pod => "PodMetrics",
        }
    }
}

impl ObjectUsage {
    /// Returns the timestamp and the window of the usage. Containers are sampled at different times, so the
    /// earliest is used.
    fn timestamp_and_window(&self) -> (i64, i64) {
        let spans = self.usage.iter().map(|(_, usage)| (usage.at, usage.window));
        spans.min().unwrap_or_default()
    }

    fn metadata(&self) -> Value {
        let source = &self.object.metadata;
        let (at, _) = self.timestamp_and_window();

        let mut metadata = json!({"name": source.name, "creationTimestamp": format_time(at)});
        if let Some(namespace) = &source.namespace {
            metadata["namespace"] = json!(namespace);
        }
        if !source.labels.is_empty() {
            metadata["labels"] = json!(source.labels);
        }
        metadata
    }

    fn to_json(&self) -> Value {
        let (at, window) = self.timestamp_and_window();
        let mut object = json!({"metadata": self.metadata(), "timestamp": format_time(at), "window": format_duration(window)});
        match (self.kind, self.usage.first()) {
            (MetricsKind::Node, Some((_, usage))) => object["usage"] = resources(usage),
            _ => {
                let containers =
                    self.usage.iter().map(|(name, usage)| json!({"name": name, "usage": resources(usage)}));
                object["containers"] = containers.collect();
            }
        }
        object
    }
}

fn with_type_meta(mut object: Value, kind: &str, version: &str) -> Value {
    object["kind"] = kind.into();
    object["apiVersion"] = version.into();
    object
}

pub(crate) fn one(version: &str, measured: &ObjectUsage) -> Value {
    with_type_meta(measured.to_json(), measured.kind.name(), &format!("{GROUP}/{version}"))
}

pub(crate) fn list(version: &str, kind: MetricsKind, measured: &[ObjectUsage]) -> Value {
    let items: Vec<Value> = measured.iter().map(ObjectUsage::to_json).collect();
    with_type_meta(
        json!({"metadata": {}, "items": items}),
        &format!("{}List", kind.name()),
        &format!("{GROUP}/{version}"),
    )
}

pub(crate) fn one_metadata(measured: &ObjectUsage) -> Value {
    with_type_meta(json!({"metadata": measured.metadata()}), "PartialObjectMetadata", "meta.k8s.io/v1")
}

pub(crate) fn list_metadata(measured: &[ObjectUsage]) -> Value {
    let items: Vec<Value> = measured.iter().map(one_metadata).collect();
    with_type_meta(json!({"metadata": {}, "items": items}), "PartialObjectMetadataList", "meta.k8s.io/v1")
}

/// Renders a `Table`. `include` is the `includeObject` parameter, which selects how much of each object its
/// row carries.
pub(crate) fn table(version: &str, measured: &[ObjectUsage], include: &str) -> Value {
    let columns = [
        column("Name", "name", "Name of the resource"),
        column("cpu", "quantity", ""),
        column("memory", "quantity", ""),
        column("Window", "duration", ""),
    ];
    let rows: Vec<Value> = measured.iter().map(|object| row(version, object, include)).collect();
    with_type_meta(
        json!({"metadata": {}, "columnDefinitions": columns, "rows": rows}),
        "Table",
        "meta.k8s.io/v1",
    )
}

fn column(name: &str, format: &str, description: &str) -> Value {
    json!({"name": name, "type": "string", "format": format, "description": description, "priority": 0})
}

/// Renders one row. A pod's usage is the sum over its containers.
fn row(version: &str, measured: &ObjectUsage, include: &str) -> Value {
    let cpu = measured.usage.iter().map(|(_, usage)| usage.cpu).sum();
    let memory = measured.usage.iter().map(|(_, usage)| usage.memory).sum();
    let (_, window) = measured.timestamp_and_window();

    let name = &measured.object.metadata.name;
    let mut row = json!({"cells": [name, format_cpu(cpu), format_memory(memory), format_duration(window)]});
    match include {
        "None" => {}
        "Object" => row["object"] = one(version, measured),
        _ => row["object"] = one_metadata(measured),
    }
    row
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_formatted_as_quantities() {
        let text = |cpu, memory| [format_cpu(cpu), format_memory(memory)];
        assert_eq!(text(250_000_000, 10 << 20), ["250m", "10Mi"]);
        assert_eq!(text(1_234_567, 1025), ["1234567n", "1025"]);
        assert_eq!(text(0, 2048), ["0", "2Ki"]);
    }
}
