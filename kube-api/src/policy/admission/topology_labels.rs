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

fn is_binding(review: &Review<'_>) -> bool {
    review.kind.plural == "bindings" && review.kind.group.is_empty()
}

/// Returns the node that a Pod or a Binding names, if any.
fn node_name<'v>(review: &Review<'_>, object: &'v Value) -> Option<&'v str> {
    let name = if is_binding(review) {
        if text(object, "/target/kind") != "Node" {
            return None;
        }
        text(object, "/target/name")
    } else {
        text(object, "/spec/nodeName")
    };
    if name.is_empty() { None } else { Some(name) }
}

#[async_trait]
impl Admission for PodTopologyLabels {
    fn handles(&self, review: &Review<'_>) -> bool {
        review.is(Operation::Create, "", "pods")
            || (is_binding(review) && review.operation == Operation::Create)
    }

    async fn admit(
        &self,
        review: &Review<'_>,
        object: &mut Value,
        _old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let Some(name) = node_name(review, object) else { return Ok(()) };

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
