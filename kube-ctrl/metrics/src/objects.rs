//! Renders usage as NodeMetrics and PodMetrics objects, lists and tables.

use std::collections::BTreeMap;

use kube_api_values::duration;
use kube_api_values::quantity::Quantity;
use serde::Serialize;
use serde_json::Value;

use crate::route::{GROUP, MetricsKind};
use crate::source::NodeOrPod;
use crate::store::{ResourceUsage, Window};

/// The API version of `Table` and `PartialObjectMetadata`.
const META_V1: &str = "meta.k8s.io/v1";
const NANOS_PER_UNIT: i128 = 1_000_000_000;

const COLUMNS: &[Column] = &[
    Column::new("Name", "name", "Name of the resource"),
    Column::new("cpu", "quantity", ""),
    Column::new("memory", "quantity", ""),
    Column::new("Window", "duration", ""),
];

/// A node or a pod with its usage.
#[derive(Debug)]
pub(crate) struct ObjectUsage {
    pub(crate) object: NodeOrPod,
    pub(crate) usage: Usage,
}

/// The usage of a node, or of each container of a pod.
#[derive(Debug)]
pub(crate) enum Usage {
    Node(ResourceUsage),
    Pod(Vec<ContainerUsage>),
}

#[derive(Debug)]
pub(crate) struct ContainerUsage {
    pub(crate) name: String,
    pub(crate) usage: ResourceUsage,
}

/// The `includeObject` parameter, which selects how much of each object its table row carries.
#[derive(Clone, Copy, Debug)]
pub(crate) enum IncludeObject {
    None,
    Metadata,
    Object,
}

impl IncludeObject {
    /// Reads the parameter's value. A missing or unknown one selects the metadata.
    pub(crate) fn from_parameter(value: &str) -> Self {
        match value {
            "None" => Self::None,
            "Object" => Self::Object,
            _ => Self::Metadata,
        }
    }
}

/// Renders a `NodeMetrics` or a `PodMetrics`.
pub(crate) fn one(version: &str, measured: &ObjectUsage) -> Value {
    render(measured.kind().name(), &format!("{GROUP}/{version}"), measured.metrics())
}

/// Renders a `NodeMetricsList` or a `PodMetricsList`.
pub(crate) fn list(version: &str, kind: MetricsKind, measured: &[ObjectUsage]) -> Value {
    let items = measured.iter().map(ObjectUsage::metrics).collect();
    let list = List { metadata: ListMeta {}, items };
    render(&format!("{}List", kind.name()), &format!("{GROUP}/{version}"), list)
}

/// Renders a `PartialObjectMetadata`.
pub(crate) fn one_metadata(measured: &ObjectUsage) -> Value {
    render("PartialObjectMetadata", META_V1, PartialObject { metadata: measured.metadata() })
}

/// Renders a `PartialObjectMetadataList`.
pub(crate) fn list_metadata(measured: &[ObjectUsage]) -> Value {
    let items = measured.iter().map(one_metadata).collect();
    render("PartialObjectMetadataList", META_V1, List { metadata: ListMeta {}, items })
}

/// Renders a `Table`.
pub(crate) fn table(version: &str, measured: &[ObjectUsage], include: IncludeObject) -> Value {
    let rows = measured.iter().map(|object| row(version, object, include)).collect();
    render("Table", META_V1, Table { metadata: ListMeta {}, column_definitions: COLUMNS, rows })
}

fn row(version: &str, measured: &ObjectUsage, include: IncludeObject) -> Row {
    let name = measured.object.metadata.name.clone();
    let ResourceList { cpu, memory } = measured.total();
    let window = duration::format(measured.window().length());

    let object = match include {
        IncludeObject::None => None,
        IncludeObject::Metadata => Some(one_metadata(measured)),
        IncludeObject::Object => Some(one(version, measured)),
    };
    Row { cells: [name, cpu, memory, window], object }
}

/// Renders a top-level object from its `kind`, its `apiVersion` and its other fields.
pub(crate) fn render(kind: &str, api_version: &str, body: impl Serialize) -> Value {
    serde_json::to_value(WithTypeMeta { kind, api_version, body })
        .expect("structs and maps with string keys always serialize")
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
    fn kind(&self) -> MetricsKind {
        match self.usage {
            Usage::Node(_) => MetricsKind::Node,
            Usage::Pod(_) => MetricsKind::Pod,
        }
    }

    /// Returns the window of the usage. Containers are sampled at different times, so the earliest is used.
    fn window(&self) -> Window {
        match &self.usage {
            Usage::Node(usage) => usage.window,
            Usage::Pod(containers) => {
                containers.iter().map(|container| container.usage.window).min().unwrap_or_default()
            }
        }
    }

    /// Returns the end of the window as an RFC 3339 time with whole seconds.
    fn timestamp(&self) -> String {
        format!("{:.0}", self.window().end())
    }

    /// Returns a node's usage, or the sum over a pod's containers.
    fn total(&self) -> ResourceList {
        match &self.usage {
            Usage::Node(usage) => usage.into(),
            Usage::Pod(containers) => ResourceList {
                cpu: format_cpu(containers.iter().map(|container| container.usage.cpu).sum()),
                memory: format_memory(containers.iter().map(|container| container.usage.memory).sum()),
            },
        }
    }

    fn metadata(&self) -> Metadata<'_> {
        let source = &self.object.metadata;
        Metadata {
            name: &source.name,
            namespace: source.namespace.as_deref(),
            creation_timestamp: self.timestamp(),
            labels: &source.labels,
        }
    }

    fn metrics(&self) -> Metrics<'_> {
        let usage = match &self.usage {
            Usage::Node(usage) => UsageField::Node { usage: usage.into() },
            Usage::Pod(containers) => {
                UsageField::Pod { containers: containers.iter().map(ContainerUsage::metrics).collect() }
            }
        };
        Metrics {
            metadata: self.metadata(),
            timestamp: self.timestamp(),
            window: duration::format(self.window().length()),
            usage,
        }
    }
}

impl ContainerUsage {
    fn metrics(&self) -> ContainerMetrics<'_> {
        ContainerMetrics { name: &self.name, usage: ResourceList::from(&self.usage) }
    }
}

/// A top-level object. The items of a metrics list have no `kind` and `apiVersion`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct WithTypeMeta<'a, T> {
    kind: &'a str,
    api_version: &'a str,
    #[serde(flatten)]
    body: T,
}

/// A `NodeMetrics` or a `PodMetrics`.
#[derive(Serialize)]
struct Metrics<'a> {
    metadata: Metadata<'a>,
    timestamp: String,
    /// A Go duration, such as `15.02s` or `1m0s`.
    window: String,
    #[serde(flatten)]
    usage: UsageField<'a>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum UsageField<'a> {
    Node { usage: ResourceList },
    Pod { containers: Vec<ContainerMetrics<'a>> },
}

#[derive(Serialize)]
struct ContainerMetrics<'a> {
    name: &'a str,
    usage: ResourceList,
}

#[derive(Serialize)]
struct ResourceList {
    cpu: String,
    memory: String,
}

impl From<&ResourceUsage> for ResourceList {
    fn from(usage: &ResourceUsage) -> Self {
        Self { cpu: format_cpu(usage.cpu), memory: format_memory(usage.memory) }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Metadata<'a> {
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<&'a str>,
    creation_timestamp: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: &'a BTreeMap<String, String>,
}

#[derive(Serialize)]
struct PartialObject<'a> {
    metadata: Metadata<'a>,
}

#[derive(Serialize)]
struct List<T> {
    metadata: ListMeta,
    items: Vec<T>,
}

/// A list's metadata, which is empty because metrics have no resource version.
#[derive(Serialize)]
struct ListMeta {}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Table {
    metadata: ListMeta,
    column_definitions: &'static [Column],
    rows: Vec<Row>,
}

#[derive(Serialize)]
struct Column {
    name: &'static str,
    #[serde(rename = "type")]
    type_: &'static str,
    format: &'static str,
    description: &'static str,
    priority: i32,
}

impl Column {
    const fn new(name: &'static str, format: &'static str, description: &'static str) -> Self {
        Self { name, type_: "string", format, description, priority: 0 }
    }
}

#[derive(Serialize)]
struct Row {
    /// One cell for each of [`COLUMNS`].
    cells: [String; 4],
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<Value>,
}

fn format_cpu(nanocores: u64) -> String {
    Quantity::from(0).with_nanos(nanocores.into()).to_string()
}

fn format_memory(bytes: u64) -> String {
    let nanos = i128::from(bytes) * NANOS_PER_UNIT;
    Quantity::from(0).with_nanos(nanos).with_binary_format().to_string()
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
