//! The `Priority` admission plugin: sets a pod's priority from its PriorityClass, and allows at most one
//! default class.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{field_mut, meta, text};
use serde_json::Value;

use super::{Admission, Operation, Review};

#[derive(Debug)]
pub(super) struct Priority;

fn is_priority_class(review: &Review<'_>) -> bool {
    review.is(review.operation, "scheduling.k8s.io", "priorityclasses")
}

#[async_trait]
impl Admission for Priority {
    fn handles(&self, review: &Review<'_>) -> bool {
        review.is(Operation::Create, "", "pods")
            || review.is(Operation::Update, "", "pods")
            || is_priority_class(review)
    }

    async fn admit(
        &self,
        review: &Review<'_>,
        pod: &mut Value,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let class = match (old, text(pod, "/spec/priorityClassName")) {
            _ if is_priority_class(review) => return Ok(()),
            (Some(old), _) => {
                preserve_priority(pod, old);
                return Ok(());
            }
            (None, "") => default_class(lookup).await?,
            (None, named) => get_priority_class(review, lookup, named).await?,
        };
        set_priority(pod, class.as_deref().unwrap_or_default())
            .map_err(|detail| Error::forbidden(review.target(), detail))
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        new: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let is_default = |class: Option<&Value>| class.is_some_and(|class| class["globalDefault"] == true);
        let detail =
            if new.is_none() && matches!(review.name, "system-node-critical" | "system-cluster-critical") {
                "this is a system priority class and cannot be deleted".to_owned()
            } else if is_default(new)
                && !is_default(old)
                && let Some(other) = default_class(lookup).await?
            {
                format!(
                    "PriorityClass {} is already marked as default. Only one default can exist",
                    meta(&other, "name")
                )
            } else {
                return Ok(());
            };
        Err(Error::forbidden(review.target(), detail))
    }
}

/// Keeps the stored `priority` and `preemptionPolicy` if an update omits them, so that a manifest can be reapplied.
fn preserve_priority(pod: &mut Value, old: &Value) {
    for key in ["priority", "preemptionPolicy"] {
        if let (None, Some(value)) = (pod["spec"].get(key), old["spec"].get(key)) {
            field_mut(pod, "spec").insert(key.to_owned(), value.clone());
        }
    }
}

/// Sets a pod's priority and preemption policy from its PriorityClass, which is `null` if it has none.
fn set_priority(pod: &mut Value, class: &Value) -> Result<(), String> {
    let value = Value::from(class["value"].as_i64().unwrap_or(0));
    let policy = Value::from(class["preemptionPolicy"].as_str().unwrap_or("PreemptLowerPriority"));
    let spec = field_mut(pod, "spec");
    for (key, description, value) in [
        ("priority", "integer value of priority", value),
        ("preemptionPolicy", "string value of PreemptionPolicy", policy),
    ] {
        if let Some(given) = spec.get(key).filter(|given| **given != value) {
            let [given, value] = [given, &value].map(|value| value.to_string().replace('"', ""));
            return Err(format!(
                "the {description} ({given}) must not be provided in pod spec; priority admission controller computed {value} from the given PriorityClass name"
            ));
        }
        spec.insert(key.to_owned(), value);
    }
    if !class.is_null() {
        spec.insert("priorityClassName".to_owned(), meta(class, "name").into());
    }
    Ok(())
}

async fn get_priority_class(
    review: &Review<'_>,
    lookup: &dyn Lookup,
    name: &str,
) -> Result<Option<Arc<Value>>> {
    let class = lookup.get("scheduling.k8s.io", "priorityclasses", "", name).await?;
    let missing =
        || Error::forbidden(review.target(), format!("no PriorityClass with name {name} was found"));
    class.ok_or_else(missing).map(Some)
}

async fn default_class(lookup: &dyn Lookup) -> Result<Option<Arc<Value>>> {
    let classes = lookup.list("scheduling.k8s.io", "priorityclasses", "").await?;
    let defaults = classes.into_iter().filter(|c| c["globalDefault"] == true);
    Ok(defaults.min_by_key(|c| c["value"].as_i64().unwrap_or(i64::MAX)))
}
