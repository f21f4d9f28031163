//! The `Priority` admission plugin: sets a pod's priority from its PriorityClass, and allows at most one
//! default class.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{field_mut, meta, text};
use serde_json::{Map, Value};

use super::{Admission, Operation, Review};

/// The built-in PriorityClasses, which cannot be deleted.
const SYSTEM_CLASSES: [&str; 2] = ["system-node-critical", "system-cluster-critical"];

const MISSING_CLASS_PREFIX: &str = "no PriorityClass with name ";

/// Returns whether a message is the rejection of a pod whose PriorityClass does not exist.
///
/// As upstream's is, the Status is a plain `Forbidden`, so a client has only the message.
pub fn is_missing_priority_class(message: &str) -> bool {
    message.contains(MISSING_CLASS_PREFIX)
}

#[derive(Debug)]
pub(super) struct Priority;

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
        if is_priority_class(review) {
            return Ok(());
        }
        if let Some(old) = old {
            preserve_priority(pod, old);
            return Ok(());
        }

        let class = match text(pod, "/spec/priorityClassName") {
            "" => default_class(lookup).await?,
            name => Some(get_priority_class(review, lookup, name).await?),
        };
        set_priority(pod, class.as_deref().unwrap_or_default())
            .map_err(|conflict| Error::forbidden(review.target(), conflict))
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        new: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        // Pods are also handled by this plugin, but only in `admit`.
        if !is_priority_class(review) {
            return Ok(());
        }

        let is_delete = new.is_none();
        if is_delete && SYSTEM_CLASSES.contains(&review.name) {
            let detail = "this is a system priority class and cannot be deleted";
            return Err(Error::forbidden(review.target(), detail));
        }

        let becomes_default = new.is_some_and(is_default) && !old.is_some_and(is_default);
        if becomes_default && let Some(other) = default_class(lookup).await? {
            let name = meta(&other, "name");
            let detail =
                format!("PriorityClass {name} is already marked as default. Only one default can exist");
            return Err(Error::forbidden(review.target(), detail));
        }
        Ok(())
    }
}

/// A pod sets a field to another value than the one that follows from its PriorityClass.
#[derive(Debug, thiserror::Error)]
#[error(
    "the {description} ({given}) must not be provided in pod spec; priority admission controller computed \
     {computed} from the given PriorityClass name"
)]
struct PriorityConflict {
    description: &'static str,
    given: String,
    computed: String,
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
fn set_priority(pod: &mut Value, class: &Value) -> Result<(), PriorityConflict> {
    let priority = class["value"].as_i64().unwrap_or(0);
    let policy = class["preemptionPolicy"].as_str().unwrap_or("PreemptLowerPriority");

    let spec = field_mut(pod, "spec");
    set_computed(spec, "priority", priority.into(), "integer value of priority")?;
    set_computed(spec, "preemptionPolicy", policy.into(), "string value of PreemptionPolicy")?;
    if !class.is_null() {
        spec.insert("priorityClassName".to_owned(), meta(class, "name").into());
    }
    Ok(())
}

/// Sets a field that the client may only leave out or set to the same value.
fn set_computed(
    spec: &mut Map<String, Value>,
    key: &str,
    computed: Value,
    description: &'static str,
) -> Result<(), PriorityConflict> {
    if let Some(given) = spec.get(key)
        && *given != computed
    {
        return Err(PriorityConflict { description, given: unquoted(given), computed: unquoted(&computed) });
    }
    spec.insert(key.to_owned(), computed);
    Ok(())
}

fn unquoted(value: &Value) -> String {
    value.to_string().replace('"', "")
}

async fn get_priority_class(review: &Review<'_>, lookup: &dyn Lookup, name: &str) -> Result<Arc<Value>> {
    let class = lookup.get("scheduling.k8s.io", "priorityclasses", "", name).await?;
    class.ok_or_else(|| Error::forbidden(review.target(), format!("{MISSING_CLASS_PREFIX}{name} was found")))
}

/// Returns the default PriorityClass. Concurrent writes can leave several, and then the lowest one applies.
async fn default_class(lookup: &dyn Lookup) -> Result<Option<Arc<Value>>> {
    let classes = lookup.list("scheduling.k8s.io", "priorityclasses", "").await?;
    let defaults = classes.into_iter().filter(|class| is_default(class));
    Ok(defaults.min_by_key(|class| class["value"].as_i64().unwrap_or(i64::MAX)))
}

fn is_default(class: &Value) -> bool {
    class["globalDefault"] == true
}

fn is_priority_class(review: &Review<'_>) -> bool {
    review.is(review.operation, "scheduling.k8s.io", "priorityclasses")
}
