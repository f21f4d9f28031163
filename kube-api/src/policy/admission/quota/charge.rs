//! Computes the effect of a write on a ResourceQuota's usage.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use kube_api_schema::object::{field_mut, list, map_mut, meta, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Map, Value};

use super::super::totals::{Amounts, amounts};
use super::QuotaError;
use super::scope::{has_same_scopes, matches_scopes};
use super::usage::{GroupResource, add_usage, applies_to_kind, usage};

/// The quota resources for which every container must state an amount.
const REQUIRED_RESOURCES: [&str; 6] =
    ["cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"];

/// The creation, update or deletion of an object, for quota accounting.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QuotaObjectChange<'c> {
    /// The object's API group and plural resource name.
    pub(crate) kind: GroupResource<'c>,
    /// The object before the write, or `None` for a create.
    pub(crate) old: Option<&'c Value>,
    /// The object after the write, or `None` for a delete.
    pub(crate) new: Option<&'c Value>,
    pub(crate) now: Timestamp,
}

impl QuotaObjectChange<'_> {
    /// Whether the change cannot affect the usage of any quota. This is true of most status updates.
    pub(crate) fn is_quota_neutral(&self) -> bool {
        let (Some(old), Some(new)) = (self.old, self.new) else { return false };
        has_same_scopes(old, new) && usage(self.kind, old, self.now) == usage(self.kind, new, self.now)
    }

    /// Returns the usage of the old or the new object, which is empty outside of the quota's scopes.
    fn usage_in(&self, quota: &Value, object: Option<&Value>) -> Amounts {
        match object {
            Some(object) if matches_scopes(quota, self.kind, object) => usage(self.kind, object, self.now),
            _ => Amounts::new(),
        }
    }
}

/// Returns the quota's resource names that apply to `kind` and have no usage in its status yet.
pub(crate) fn resources_without_usage(quota: &Value, kind: GroupResource<'_>) -> Vec<String> {
    let hard = amounts_at(quota, "/status/hard");
    let used = amounts_at(quota, "/status/used");
    let limited = amounts_at(quota, "/spec/hard").into_keys().filter(|name| applies_to_kind(kind, name));
    limited.filter(|name| !hard.contains_key(name) || !used.contains_key(name)).collect()
}

/// Computes the usage of the resources `names` from all objects of a kind, and stores it in the quota's status.
pub(crate) fn calculate_usage<'o>(
    quota: &mut Value,
    names: &[String],
    kind: GroupResource<'_>,
    objects: impl Iterator<Item = &'o Value>,
    now: Timestamp,
) {
    let mut sums: Amounts = names.iter().map(|name| (name.clone(), 0.into())).collect();
    for object in objects.filter(|object| matches_scopes(quota, kind, object)) {
        for (name, amount) in usage(kind, object, now) {
            if names.contains(&name) {
                add_usage(&mut sums, name, amount);
            }
        }
    }

    // `charge` reads the limits from the status, so they are stored along with the usage.
    let limits = quota.at("/spec/hard").cloned().unwrap_or_default();
    for name in names {
        let sum = sums.get(name).map_or_default(ToString::to_string);
        status_list_mut(quota, "hard").insert(name.clone(), limits[name].clone());
        status_list_mut(quota, "used").insert(name.clone(), sum.into());
    }
}

/// Returns the quota with its usage updated for `change`, or `None` if the usage is unchanged. `extra` is
/// usage of the new object that depends on other objects.
///
/// # Errors
/// Fails if the change exceeds the quota or violates its constraints.
pub(crate) fn charge(
    quota: &Value,
    change: &QuotaObjectChange<'_>,
    extra: &Amounts,
) -> Result<Option<Value>, QuotaError> {
    check_constraints(quota, change)?;

    let before = change.usage_in(quota, change.old);
    let mut after = change.usage_in(quota, change.new);
    if !after.is_empty() {
        after.extend(extra.clone());
    }

    let hard = amounts_at(quota, "/status/hard");
    let names: Vec<&String> =
        hard.keys().filter(|name| applies_to_kind(change.kind, name) || extra.contains_key(*name)).collect();
    if names.iter().all(|name| nanos(&after, name) == nanos(&before, name)) {
        return Ok(None);
    }

    let used = amounts_at(quota, "/status/used");
    let mut sums = used.clone();
    let mut exceeded = Amounts::new();
    for name in names {
        // The difference is written in the same format as the object's own quantity.
        let Some(amount) = after.get(name).or(before.get(name)) else { continue };
        let difference = amount.with_nanos(nanos(&after, name) - nanos(&before, name));

        add_usage(&mut sums, name.clone(), difference);
        if let Some(sum) = sums.get_mut(name)
            && sum.nanos() < 0
        {
            *sum = sum.zero();
        }

        // Only growth is denied, so that a namespace that is over its quota can still shrink.
        if difference.nanos() > 0 && sums.get(name) > hard.get(name) {
            exceeded.insert(name.clone(), difference);
        }
    }

    if !exceeded.is_empty() {
        return Err(QuotaError::Exceeded {
            quota: meta(quota, "name").to_owned(),
            requested: format_amounts(exceeded.keys(), &exceeded),
            used: format_amounts(exceeded.keys(), &used),
            limited: format_amounts(exceeded.keys(), &hard),
        });
    }

    let mut quota = quota.clone();
    let sums: Map<String, Value> =
        sums.into_iter().map(|(name, sum)| (name, sum.to_string().into())).collect();
    field_mut(&mut quota, "status").insert("used".to_owned(), sums.into());
    Ok(Some(quota))
}

/// Rejects a pod that lacks the requests or limits that a CPU or memory quota needs. Applies when the pod is
/// created, is resized or changes its scope.
///
/// # Errors
/// Fails with [`QuotaError::MissingResources`].
pub(crate) fn check_constraints(quota: &Value, change: &QuotaObjectChange<'_>) -> Result<(), QuotaError> {
    let Some(pod) = change.new else { return Ok(()) };
    let needs_check = change.kind == ("", "pods")
        && change.old.is_none_or(|old| needs_constraint_check(old, pod))
        && matches_scopes(quota, change.kind, pod)
        && !has_pod_level_resources(pod);
    if !needs_check {
        return Ok(());
    }

    let missing = missing_resources(quota, pod);
    if missing.is_empty() {
        return Ok(());
    }

    let mut messages = Vec::new();
    for (resource, containers) in missing {
        let containers: Vec<&str> = containers.into_iter().collect();
        messages.push(format!("{resource} for: {}", containers.join(",")));
    }
    Err(QuotaError::MissingResources { quota: meta(quota, "name").to_owned(), missing: messages })
}

/// Whether an update resizes a pod or changes its scope. Other updates are not checked, so that a pod older
/// than the quota can still be labelled and deleted.
fn needs_constraint_check(old: &Value, new: &Value) -> bool {
    let old_resources = containers(old).map(|container| &container["resources"]);
    let new_resources = containers(new).map(|container| &container["resources"]);
    has_deadline(old) != has_deadline(new) || old_resources.ne(new_resources)
}

/// Whether a pod is in the `Terminating` scope.
fn has_deadline(pod: &Value) -> bool {
    pod["spec"]["activeDeadlineSeconds"].is_i64()
}

/// Whether a pod sets requests or limits for itself as a whole, so that its containers need none.
fn has_pod_level_resources(pod: &Value) -> bool {
    let Some(Value::Object(resources)) = pod.at("/spec/resources") else { return false };
    resources.values().filter_map(Value::as_object).any(|amounts| !amounts.is_empty())
}

/// Returns the containers that lack a CPU or memory request or limit that the quota tracks, by quota resource.
fn missing_resources<'v>(quota: &'v Value, pod: &'v Value) -> BTreeMap<&'v str, BTreeSet<&'v str>> {
    let mut missing: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    let Some(Value::Object(hard)) = quota.at("/status/hard") else { return missing };

    for name in hard.keys().map(String::as_str).filter(|name| REQUIRED_RESOURCES.contains(name)) {
        // `cpu` and `memory` are short for `requests.cpu` and `requests.memory`.
        let (field, resource) = name.split_once('.').unwrap_or(("requests", name));
        for container in containers(pod) {
            if container["resources"][field].get(resource).is_none() {
                missing.entry(name).or_default().insert(text(container, "/name"));
            }
        }
    }
    missing
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    list(pod, "/spec/containers").iter().chain(list(pod, "/spec/initContainers"))
}

fn amounts_at(quota: &Value, pointer: &str) -> Amounts {
    amounts(quota.at(pointer).unwrap_or_default())
}

/// Returns `status.hard` or `status.used`, creating it if it is missing.
fn status_list_mut<'q>(quota: &'q mut Value, field: &str) -> &'q mut Map<String, Value> {
    map_mut(field_mut(quota, "status").entry(field).or_insert(Value::Null))
}

fn nanos(amounts: &Amounts, name: &str) -> i128 {
    amounts.get(name).map_or(0, |amount| amount.nanos())
}

/// Formats the amounts of the resources `names`, such as `pods=2,requests.cpu=500m`.
fn format_amounts<'n>(names: impl Iterator<Item = &'n String>, amounts: &Amounts) -> String {
    let pairs: Vec<String> = names
        .map(|name| format!("{name}={}", amounts.get(name).map_or_default(ToString::to_string)))
        .collect();
    pairs.join(",")
}
