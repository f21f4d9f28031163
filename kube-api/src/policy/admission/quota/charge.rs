//! Computes the effect of a write on a ResourceQuota's usage.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use kube_api_schema::object::{field_mut, meta, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Map, Value};

use super::super::totals::{Amounts, amounts};
use super::scope::{has_same_scopes, matches_scopes};
use super::usage::{GroupResource, add_usage, applies_to_kind, usage};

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
}

/// Returns the quota's resource names that apply to `kind` and have no usage in its status yet.
pub(crate) fn resources_without_usage(quota: &Value, kind: GroupResource<'_>) -> Vec<String> {
    let amounts_at = |pointer: &str| amounts(quota.at(pointer).unwrap_or(&Value::Null));
    let hard = amounts_at("/status/hard");
    let used = amounts_at("/status/used");
    let limited = amounts_at("/spec/hard").into_keys().filter(|name| applies_to_kind(kind, name));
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
        for (name, amount) in usage(kind, object, now).into_iter().filter(|(name, _)| names.contains(name)) {
            add_usage(&mut sums, name, amount);
        }
    }
    let limits = quota.at("/spec/hard").cloned().unwrap_or_default();
    for name in names {
        let sum = sums.get(name).map(ToString::to_string).unwrap_or_default();
        for (list, amount) in [("hard", limits[name].clone()), ("used", sum.into())] {
            let status = field_mut(quota, "status").entry(list).or_insert(Value::Null);
            kube_api_schema::object::map_mut(status).insert(name.clone(), amount);
        }
    }
}

/// Returns the quota with its usage updated for `change`, or `None` if the usage is unchanged. `extra` is
/// usage of the new object that depends on other objects.
///
/// # Errors
/// Fails with the denial message if the change exceeds the quota or violates its constraints.
pub(crate) fn charge(
    quota: &Value,
    change: &QuotaObjectChange<'_>,
    extra: &Amounts,
) -> Result<Option<Value>, String> {
    check_constraints(quota, change)?;
    let QuotaObjectChange { kind, now, .. } = *change;
    let amounts_at = |pointer: &str| amounts(quota.at(pointer).unwrap_or(&Value::Null));
    let hard = amounts_at("/status/hard");
    let used = amounts_at("/status/used");
    let covered = |object: Option<&Value>| {
        let object = object.filter(|object| matches_scopes(quota, kind, object));
        object.map(|object| usage(kind, object, now)).unwrap_or_default()
    };
    let before = covered(change.old);
    let mut after = covered(change.new);
    if !after.is_empty() {
        after.extend(extra.clone());
    }
    let nanos = |list: &Amounts, name: &str| list.get(name).map_or(0, |amount| amount.nanos());
    let names: Vec<&String> =
        hard.keys().filter(|name| applies_to_kind(kind, name) || extra.contains_key(*name)).collect();
    let delta_nanos = |name: &str| nanos(&after, name) - nanos(&before, name);
    if names.iter().all(|name| delta_nanos(name) == 0) {
        return Ok(None);
    }
    let name = meta(quota, "name");
    let mut sums = used.clone();
    let mut exceeded = Vec::new();
    for name in names {
        let difference =
            after.get(name).or(before.get(name)).map(|amount| amount.with_nanos(delta_nanos(name)));
        let Some(difference) = difference else { continue };
        add_usage(&mut sums, name.clone(), difference);
        if let Some(sum) = sums.get_mut(name).filter(|sum| sum.nanos() < 0) {
            *sum = sum.zero();
        }
        if difference.nanos() > 0 && sums.get(name) > hard.get(name) {
            exceeded.push((name, difference));
        }
    }
    if !exceeded.is_empty() {
        let list = |amount: &dyn Fn(&str) -> String| {
            exceeded.iter().map(|(name, _)| format!("{name}={}", amount(name))).collect::<Vec<_>>().join(",")
        };
        let format_amount =
            |list: &Amounts, name: &str| list.get(name).map(ToString::to_string).unwrap_or_default();
        let requested: Amounts = exceeded.iter().map(|(name, amount)| ((*name).clone(), *amount)).collect();
        return Err(format!(
            "exceeded quota: {name}, requested: {}, used: {}, limited: {}",
            list(&|name| format_amount(&requested, name)),
            list(&|name| format_amount(&used, name)),
            list(&|name| format_amount(&hard, name)),
        ));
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
/// Fails with a message that lists the missing resources and their containers.
pub(crate) fn check_constraints(quota: &Value, change: &QuotaObjectChange<'_>) -> Result<(), String> {
    let needs_check = |new: &&Value| {
        change.kind == ("", "pods")
            && change.old.is_none_or(|old| needs_constraint_check(old, new))
            && matches_scopes(quota, change.kind, new)
    };
    let Some(pod) = change.new.filter(needs_check) else { return Ok(()) };
    let hard = quota.at("/status/hard").and_then(Value::as_object);
    let names: Vec<&String> = hard.into_iter().flat_map(Map::keys).collect();
    let deny = |missing| Err(format!("failed quota: {}: must specify {missing}", meta(quota, "name")));
    missing_resources(pod, &names).map_or(Ok(()), deny)
}

/// Whether an update resizes a pod or changes its scope. Other updates are not checked, so that a pod older
/// than the quota can still be labelled and deleted.
fn needs_constraint_check(old: &Value, new: &Value) -> bool {
    let terminates = |pod: &Value| pod["spec"]["activeDeadlineSeconds"].is_i64();
    let resources = |pod| containers(pod).map(|container| &container["resources"]);
    terminates(old) != terminates(new) || resources(old).ne(resources(new))
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    ["containers", "initContainers"].into_iter().filter_map(|list| pod["spec"][list].as_array()).flatten()
}

/// Describes the containers that lack a CPU or memory request or limit that the quota tracks.
fn missing_resources(pod: &Value, names: &[&String]) -> Option<String> {
    const REQUIRED_RESOURCES: [&str; 6] =
        ["cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"];
    let pod_level = pod.at("/spec/resources").and_then(Value::as_object);
    if pod_level
        .is_some_and(|lists| lists.values().any(|list| list.as_object().is_some_and(|list| !list.is_empty())))
    {
        return None;
    }
    let mut missing: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for container in containers(pod) {
        for name in names.iter().map(|name| name.as_str()).filter(|name| REQUIRED_RESOURCES.contains(name)) {
            let (field, resource) = name.split_once('.').unwrap_or(("requests", name));
            if container["resources"][field].get(resource).is_none() {
                missing.entry(name).or_default().insert(text(container, "/name"));
            }
        }
    }
    let messages = missing.iter().map(|(name, containers)| {
        format!("{name} for: {}", containers.iter().copied().collect::<Vec<_>>().join(","))
    });
    (!missing.is_empty()).then(|| messages.collect::<Vec<_>>().join("; "))
}
