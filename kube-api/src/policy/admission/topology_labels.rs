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

/// Returns the node that a Pod or a Binding names, or an empty string.
fn node_name<'v>(review: &Review<'_>, object: &'v Value) -> &'v str {
    match review.kind.plural.as_ref() {
        "bindings" if text(object, "/target/kind") == "Node" => text(object, "/target/name"),
        "bindings" => "",
        _ => text(object, "/spec/nodeName"),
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
        let name = node_name(review, object);
        if name.is_empty() {
            return Ok(());
        }

        // Skip an unknown node here. An invalid node name is rejected by validation later.
        let Some(node_labels) = lookup.labels("", "nodes", "", name).await? else { return Ok(()) };
        for key in TOPOLOGY_LABELS {
            if let Some(value) = node_labels.get(key) {
                let labels = field_mut(object, "metadata").entry("labels").or_insert(Value::Null);
                map_mut(labels).insert(key.to_owned(), value.clone());
            }
        }
        Ok(())
    }
}
