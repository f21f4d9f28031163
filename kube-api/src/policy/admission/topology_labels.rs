//! PodTopologyLabels: a pod says in which zone and region it runs.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_schema::object::{field_mut, map_mut, text};
use serde_json::Value;

use super::{Admission, Operation, Review};

const LABELS: [&str; 2] = ["topology.kubernetes.io/zone", "topology.kubernetes.io/region"];

#[derive(Debug)]
pub(super) struct PodTopologyLabels;

/// Where a write names the node of a pod: in the pod, or in what binds it.
fn place(review: &Review<'_>, object: &Value) -> Option<&'static str> {
    match review.kind.plural.as_ref() {
        "bindings" => (text(object, "/target/kind") == "Node").then_some("/target/name"),
        _ => Some("/spec/nodeName"),
    }
}

#[async_trait]
impl Admission for PodTopologyLabels {
    fn handles(&self, review: &Review<'_>) -> bool {
        let binds = review.kind.plural == "bindings" && review.kind.group.is_empty();
        review.is(Operation::Create, "", "pods") || (binds && review.operation == Operation::Create)
    }

    async fn admit(
        &self,
        review: &Review<'_>,
        object: &mut Value,
        _old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let name = place(review, object).map_or("", |pointer| text(object, pointer)).to_owned();
        if name.is_empty() {
            return Ok(());
        }
        // A name that is none is refused later.
        let Some(known) = lookup.labels("", "nodes", "", &name).await? else { return Ok(()) };
        let known: Vec<_> = LABELS.iter().filter_map(|key| Some((*key, known.get(*key)?.clone()))).collect();
        if !known.is_empty() {
            let labels = field_mut(object, "metadata").entry("labels").or_insert(Value::Null);
            map_mut(labels).extend(known.into_iter().map(|(key, value)| (key.to_owned(), value)));
        }
        Ok(())
    }
}
