//! The `RuntimeClass` admission plugin, which applies a RuntimeClass's overhead and scheduling constraints to
//! a pod.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::list;
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::quantity::Quantity;
use serde_json::{Map, Value};

use super::{Admission, Operation, Review, tolerations};

const MISSING_CLASS_PREFIX: &str = "pod rejected: RuntimeClass ";

/// Returns whether a message is the rejection of a pod whose RuntimeClass does not exist.
///
/// As upstream's is, the Status is a plain `Forbidden`, so a client has only the message.
pub fn is_missing_runtime_class(message: &str) -> bool {
    message.contains(MISSING_CLASS_PREFIX)
}

#[derive(Debug)]
pub(super) struct RuntimeClass;

/// The reason why a pod is rejected.
#[derive(Debug, thiserror::Error)]
enum Denial {
    #[error("{MISSING_CLASS_PREFIX}{0:?} not found")]
    ClassNotFound(String),
    #[error("pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead")]
    OverheadMismatch,
    #[error("pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead")]
    UnexpectedOverhead,
    #[error(
        "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {required}; pod.spec.nodeSelector[{key}] = {given}"
    )]
    NodeSelectorConflict { key: String, required: String, given: String },
}

#[async_trait]
impl Admission for RuntimeClass {
    fn handles(&self, review: &Review<'_>) -> bool {
        review.is(Operation::Create, "", "pods")
    }

    async fn admit(
        &self,
        review: &Review<'_>,
        object: &mut Value,
        _old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let Some(class) = get_runtime_class(review, object, lookup).await? else { return Ok(()) };
        let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) else { return Ok(()) };

        set_overhead(spec, &class).map_err(|denial| Error::forbidden(review.target(), denial))?;
        set_scheduling(spec, &class).map_err(|denial| Error::forbidden(review.target(), denial))
    }

    /// Checks the overhead again, because later mutating plugins may have changed it.
    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        _old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let Some(object) = object else { return Ok(()) };
        let class = get_runtime_class(review, object, lookup).await?;

        let given = object.at("/spec/overhead");
        let denial = match class.as_ref().and_then(|class| class.get("overhead")) {
            Some(overhead) if amounts(overhead.get("podFixed")) != amounts(given) => Denial::OverheadMismatch,
            None if given.is_some() => Denial::UnexpectedOverhead,
            _ => return Ok(()),
        };
        Err(Error::forbidden(review.target(), denial))
    }
}

/// Returns the RuntimeClass that a pod names, and rejects the pod if the class does not exist.
async fn get_runtime_class(
    review: &Review<'_>,
    pod: &Value,
    lookup: &dyn Lookup,
) -> Result<Option<Arc<Value>>> {
    let Some(name) = pod.at("/spec/runtimeClassName").and_then(Value::as_str) else { return Ok(None) };
    match lookup.get("node.k8s.io", "runtimeclasses", "", name).await? {
        Some(class) => Ok(Some(class)),
        None => Err(Error::forbidden(review.target(), Denial::ClassNotFound(name.to_owned()))),
    }
}

fn set_overhead(spec: &mut Map<String, Value>, class: &Value) -> Result<(), Denial> {
    let Some(overhead) = class.get("overhead") else { return Ok(()) };
    let fixed = overhead.get("podFixed");
    let given = amounts(spec.get("overhead"));
    if !given.is_empty() && given != amounts(fixed) {
        return Err(Denial::OverheadMismatch);
    }

    match fixed {
        Some(fixed) => spec.insert("overhead".to_owned(), fixed.clone()),
        None => spec.remove("overhead"),
    };
    Ok(())
}

/// Parses a resource list, so that quantities compare by value rather than by spelling. A malformed one is `None`.
fn amounts(resources: Option<&Value>) -> BTreeMap<&str, Option<Quantity>> {
    let Some(Value::Object(resources)) = resources else { return BTreeMap::new() };
    resources
        .iter()
        .map(|(name, amount)| (name.as_str(), amount.as_str().and_then(|amount| amount.parse().ok())))
        .collect()
}

fn set_scheduling(spec: &mut Map<String, Value>, class: &Value) -> Result<(), Denial> {
    let Some(scheduling) = class.get("scheduling") else { return Ok(()) };
    if let Some(selector) = scheduling.get("nodeSelector").and_then(Value::as_object) {
        merge_node_selector(spec, selector)?;
    }

    let pod_tolerations = spec.get("tolerations").and_then(Value::as_array).cloned().unwrap_or_default();
    let merged = tolerations::merge(pod_tolerations, list(scheduling, "/tolerations").to_vec());
    if !merged.is_empty() {
        spec.insert("tolerations".to_owned(), merged.into());
    }
    Ok(())
}

fn merge_node_selector(spec: &mut Map<String, Value>, selector: &Map<String, Value>) -> Result<(), Denial> {
    if selector.is_empty() {
        return Ok(());
    }
    let pod_selector = spec.entry("nodeSelector").or_insert_with(|| Map::new().into());
    let Some(pod_selector) = pod_selector.as_object_mut() else { return Ok(()) };

    for (key, required) in selector {
        if let Some(given) = pod_selector.get(key)
            && given != required
        {
            return Err(Denial::NodeSelectorConflict {
                key: key.clone(),
                required: required.as_str().unwrap_or_default().to_owned(),
                given: given.as_str().unwrap_or_default().to_owned(),
            });
        }
        pod_selector.insert(key.clone(), required.clone());
    }
    Ok(())
}
