//! The `PodTopologyLabels` admission plugin, which copies a node's zone and region labels to the pods bound to it.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_schema::object::{field_mut, map_mut, text};
use serde_json::Value;

use super::{Admission, Operation, Review};

const TOPOLOGY_LABELS: [&str; 2] = ["topology.kubernetes.io/zone", "topology.kubernetes.io/region"];

#[derive(Debug)]
pub(super) struct PodTopologyLabels;

/// Returns the JSON pointer to the node name in a Pod or a Binding.
fn node_name_pointer(review: &Review<'_>, object: &Value) -> Option<&'static str> {
    match review.kind.plural.as_ref() {
        "bindings" => (text(object, "/target/kind") == "Node").then_some("/target/name"),
        _ => Some("/spec/nodeName"),
    }
}

#[async_trait]
impl Admission for PodTopologyLabels {
    fn handles(&self, review: &Review<'_>) -> bool {
        let is_binding = review.kind.plural == "bindings" && review.kind.group.is_empty();
        review.is(Operation::Create, "", "pods") || (is_binding && review.operation == Operation::Create)
    }

    async fn admit(
        &self,
        review: &Review<'_>,
        object: &mut Value,
        _old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let name = node_name_pointer(review, object).map_or("", |pointer| text(object, pointer)).to_owned();
        if name.is_empty() {
            return Ok(());
        }
        // Skip an unknown node here. An invalid node name is rejected by validation later.
        let Some(node_labels) = lookup.labels("", "nodes", "", &name).await? else { return Ok(()) };
        let node_labels: Vec<_> =
            TOPOLOGY_LABELS.iter().filter_map(|key| Some((*key, node_labels.get(*key)?.clone()))).collect();
        if !node_labels.is_empty() {
            let labels = field_mut(object, "metadata").entry("labels").or_insert(Value::Null);
            map_mut(labels).extend(node_labels.into_iter().map(|(key, value)| (key.to_owned(), value)));
        }
        Ok(())
    }
}
