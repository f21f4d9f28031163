//! The name, labels, taints and size of a simulated node.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, NodeSpec, NodeStatus, Taint};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as QuantityText;
use kube::api::ObjectMeta;
use kube_api_values::quantity::Quantity;
use serde_json::{Value, json};

use crate::{Error, Result};

const ATTACH_DETACH_ANNOTATION: &str = "volumes.kubernetes.io/controller-managed-attach-detach";
/// The resources whose capacity the kubelet reports. All others are extended resources.
const KUBELET_RESOURCES: [&str; 4] = ["cpu", "memory", "ephemeral-storage", "pods"];
/// The labels that the kubelet sets by default.
const KUBELET_LABELS: [&str; 3] = ["kubernetes.io/hostname", "kubernetes.io/os", "kubernetes.io/arch"];

/// A simulated node for [`TestBuilder::node`](super::TestBuilder::node). Invalid values fail the start.
///
/// ```
/// # use kube_cluster_compose as kube_cluster;
/// let gpu = kube_cluster::testing::NodeConfig::new("gpu-1")
///     .zone("eu-1a")
///     .taint("dedicated=ml:NoSchedule")
///     .capacity("cpu", "4")
///     .capacity("example.com/gpu", "2");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct NodeConfig {
    pub(super) name: String,
    labels: BTreeMap<String, String>,
    taints: Vec<String>,
    capacity: BTreeMap<String, String>,
}

impl NodeConfig {
    /// Creates a node with 16 CPUs, 64 GiB of memory and capacity for 110 pods.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), labels: BTreeMap::new(), taints: Vec::new(), capacity: BTreeMap::new() }
    }

    /// Sets a label. It may be one that only an administrator can set, such as a node role.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.insert(key.into(), value.into());
        self
    }

    /// Sets the label `topology.kubernetes.io/zone`.
    pub fn zone(self, zone: impl Into<String>) -> Self {
        self.label("topology.kubernetes.io/zone", zone)
    }

    /// Adds a taint in the syntax of `kubectl taint`: `KEY=VALUE:EFFECT` or `KEY:EFFECT`.
    pub fn taint(mut self, taint: impl Into<String>) -> Self {
        self.taints.push(taint.into());
        self
    }

    /// Sets the capacity for `cpu`, `memory`, `ephemeral-storage`, `pods` or an extended resource, as a
    /// quantity such as `500m` or `8Gi`.
    pub fn capacity(mut self, resource: impl Into<String>, quantity: impl Into<String>) -> Self {
        self.capacity.insert(resource.into(), quantity.into());
        self
    }

    pub(super) fn has_taint(&self, key: &str) -> bool {
        self.taints.iter().any(|taint| parse_taint(taint).key == key)
    }

    /// Sets the capacity that the kubelet reports, and the default labels that this node overrides.
    pub(super) fn configure(&self, kubelet: &mut kube_node::Config) -> Result<()> {
        let labels = self.labels.clone().into_iter();
        kubelet.labels.extend(labels.filter(|(key, _)| KUBELET_LABELS.contains(&key.as_str())));

        let capacity = kubelet.capacity.get_or_insert_default();
        for (resource, text) in &self.capacity {
            let amount = match text.parse::<Quantity>() {
                Ok(amount) if amount.nanos() >= 0 => amount,
                _ => return Err(self.invalid_capacity(resource, text)),
            };

            match resource.as_str() {
                "cpu" => capacity.cpu_millis = amount.millis(),
                "memory" => capacity.memory_bytes = amount.value(),
                "ephemeral-storage" => capacity.disk_bytes = amount.value(),
                "pods" => {
                    kubelet.max_pods =
                        amount.value().try_into().map_err(|_| self.invalid_capacity(resource, text))?;
                }
                // Extended resources are set in the Node that `object` returns.
                extended if extended.contains('/') => {}
                _ => return Err(self.invalid_capacity(resource, text)),
            }
        }
        Ok(())
    }

    fn invalid_capacity(&self, resource: &str, quantity: &str) -> Error {
        Error::Invalid(format!("node {:?}: invalid capacity {resource}: {quantity:?}", self.name))
    }

    /// Returns the Node that an administrator creates before the kubelet registers, or `None` if the kubelet's
    /// own Node is enough.
    pub(super) fn object(&self) -> Option<Value> {
        let extended: BTreeMap<String, QuantityText> = self
            .capacity
            .iter()
            .filter(|(resource, _)| !KUBELET_RESOURCES.contains(&resource.as_str()))
            .map(|(resource, amount)| (resource.clone(), QuantityText(amount.clone())))
            .collect();
        if self.labels.is_empty() && self.taints.is_empty() && extended.is_empty() {
            return None;
        }

        let metadata = ObjectMeta {
            name: Some(self.name.clone()),
            labels: Some(self.labels.clone()),
            annotations: Some(BTreeMap::from([(ATTACH_DETACH_ANNOTATION.to_owned(), "true".to_owned())])),
            ..ObjectMeta::default()
        };
        let taints = self.taints.iter().map(|taint| parse_taint(taint)).collect();
        let spec = NodeSpec { taints: Some(taints), ..NodeSpec::default() };
        let status = NodeStatus {
            capacity: Some(extended.clone()),
            allocatable: Some(extended),
            ..NodeStatus::default()
        };

        let node = Node { metadata, spec: Some(spec), status: Some(status) };
        Some(json!(node))
    }
}

/// Splits a taint into its fields, which the API server validates.
fn parse_taint(text: &str) -> Taint {
    let (pair, effect) = text.split_once(':').unwrap_or((text, ""));
    let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
    Taint { key: key.to_owned(), value: Some(value.to_owned()), effect: effect.to_owned(), time_added: None }
}
