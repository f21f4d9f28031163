//! What a write does to a quota.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use kube_api_schema::object::{field_mut, meta, text};
use kube_api_schema::pointer::Reach;
use serde_json::{Map, Value};

use super::super::totals::{Amounts, amounts};
use super::scope::{covers, is_same};
use super::usage::{Name, add, is_about, usage};

/// An object that comes, changes or goes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Change<'c> {
    /// Group and plural of its kind.
    pub(crate) kind: Name<'c>,
    /// As it was; `None`: it comes.
    pub(crate) old: Option<&'c Value>,
    /// As it will be; `None`: it goes.
    pub(crate) new: Option<&'c Value>,
    pub(crate) now: Timestamp,
}

impl Change<'_> {
    /// Whether every quota counts the same before and after, whatever it says: so it is with most of what is told about a running object.
    pub(crate) fn is_free(&self) -> bool {
        let (Some(old), Some(new)) = (self.old, self.new) else { return false };
        is_same(old, new) && usage(self.kind, old, self.now) == usage(self.kind, new, self.now)
    }
}

/// The names that a quota limits and that are about a kind, of which its status does not say yet how much is used.
pub(crate) fn uncounted(quota: &Value, kind: Name<'_>) -> Vec<String> {
    let of = |pointer: &str| amounts(quota.at(pointer).unwrap_or(&Value::Null));
    let (hard, used) = (of("/status/hard"), of("/status/used"));
    let limited = of("/spec/hard").into_keys().filter(|name| is_about(kind, name));
    limited.filter(|name| !hard.contains_key(name) || !used.contains_key(name)).collect()
}

/// Counts what these objects, all there are of a kind, use of what has these names.
pub(crate) fn count<'o>(
    quota: &mut Value,
    names: &[String],
    kind: Name<'_>,
    objects: impl Iterator<Item = &'o Value>,
    now: Timestamp,
) {
    let mut sums: Amounts = names.iter().map(|name| (name.clone(), 0.into())).collect();
    for object in objects.filter(|object| covers(quota, kind, object)) {
        for (name, amount) in usage(kind, object, now).into_iter().filter(|(name, _)| names.contains(name)) {
            add(&mut sums, name, amount);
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

/// What a quota says after a change; `None`: the same.
///
/// # Errors
/// Why the change must not happen.
pub(crate) fn charge(quota: &Value, change: &Change<'_>) -> Result<Option<Value>, String> {
    constraints(quota, change)?;
    let Change { kind, now, .. } = *change;
    let of = |pointer: &str| amounts(quota.at(pointer).unwrap_or(&Value::Null));
    let (hard, used) = (of("/status/hard"), of("/status/used"));
    let covered = |object: Option<&Value>| {
        let object = object.filter(|object| covers(quota, kind, object));
        object.map(|object| usage(kind, object, now)).unwrap_or_default()
    };
    let (before, after) = (covered(change.old), covered(change.new));
    let nanos = |list: &Amounts, name: &str| list.get(name).map_or(0, |amount| amount.nanos());
    let names: Vec<&String> = hard.keys().filter(|name| is_about(kind, name)).collect();
    let more = |name: &str| nanos(&after, name) - nanos(&before, name);
    if names.iter().all(|name| more(name) == 0) {
        return Ok(None);
    }
    let name = meta(quota, "name");
    let mut sums = used.clone();
    let mut exceeded = Vec::new();
    for name in names {
        let difference = after.get(name).or(before.get(name)).map(|amount| amount.with_nanos(more(name)));
        let Some(difference) = difference else { continue };
        add(&mut sums, name.clone(), difference);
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
        let shown = |list: &Amounts, name: &str| list.get(name).map(ToString::to_string).unwrap_or_default();
        let asked: Amounts = exceeded.iter().map(|(name, amount)| ((*name).clone(), *amount)).collect();
        return Err(format!(
            "exceeded quota: {name}, requested: {}, used: {}, limited: {}",
            list(&|name| shown(&asked, name)),
            list(&|name| shown(&used, name)),
            list(&|name| shown(&hard, name)),
        ));
    }
    let mut quota = quota.clone();
    let sums: Map<String, Value> =
        sums.into_iter().map(|(name, sum)| (name, sum.to_string().into())).collect();
    field_mut(&mut quota, "status").insert("used".to_owned(), sums.into());
    Ok(Some(quota))
}

/// Refuses a pod that a quota on CPU or memory could not count, when it is created, resized or changes its scope.
///
/// # Errors
/// Which containers have to specify what.
pub(crate) fn constraints(quota: &Value, change: &Change<'_>) -> Result<(), String> {
    let is_judged = |new: &&Value| {
        change.kind == ("", "pods")
            && change.old.is_none_or(|old| is_admitted_again(old, new))
            && covers(quota, change.kind, new)
    };
    let Some(pod) = change.new.filter(is_judged) else { return Ok(()) };
    let hard = quota.at("/status/hard").and_then(Value::as_object);
    let names: Vec<&String> = hard.into_iter().flat_map(Map::keys).collect();
    let refusal = |why| Err(format!("failed quota: {}: must specify {why}", meta(quota, "name")));
    undeclared(pod, &names).map_or(Ok(()), refusal)
}

/// Other updates pass, so that a pod that is older than the quota can still be labelled and deleted.
fn is_admitted_again(old: &Value, new: &Value) -> bool {
    let terminates = |pod: &Value| pod["spec"]["activeDeadlineSeconds"].is_i64();
    let resources = |pod| containers(pod).map(|container| &container["resources"]);
    terminates(old) != terminates(new) || resources(old).ne(resources(new))
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    ["containers", "initContainers"].into_iter().filter_map(|list| pod["spec"][list].as_array()).flatten()
}

/// Which containers do not specify a CPU or memory request or limit that a quota limits.
fn undeclared(pod: &Value, names: &[&String]) -> Option<String> {
    const DEMANDED: [&str; 6] =
        ["cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"];
    let whole = pod.at("/spec/resources").and_then(Value::as_object);
    if whole
        .is_some_and(|lists| lists.values().any(|list| list.as_object().is_some_and(|list| !list.is_empty())))
    {
        return None;
    }
    let mut missing: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for container in containers(pod) {
        for name in names.iter().map(|name| name.as_str()).filter(|name| DEMANDED.contains(name)) {
            let (field, resource) = name.split_once('.').unwrap_or(("requests", name));
            if container["resources"][field].get(resource).is_none() {
                missing.entry(name).or_default().insert(text(container, "/name"));
            }
        }
    }
    let words = missing.iter().map(|(name, containers)| {
        format!("{name} for: {}", containers.iter().copied().collect::<Vec<_>>().join(","))
    });
    (!missing.is_empty()).then(|| words.collect::<Vec<_>>().join("; "))
}
