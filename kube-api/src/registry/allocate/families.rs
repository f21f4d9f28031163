//! Which families of addresses a service has.

use kube_api_kinds::kinds::needs;
use kube_api_schema::field::FieldError;
use serde_json::{Map, Value, json};

use super::share::family;

const SINGLE: &str = "SingleStack";
const PREFER: &str = "PreferDualStack";
const REQUIRE: &str = "RequireDualStack";

fn strings<'v>(spec: &'v Value, key: &str) -> Vec<&'v str> {
    spec.get(key).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).collect()
}

fn policy(spec: &Value) -> &str {
    spec.get("ipFamilyPolicy").and_then(Value::as_str).unwrap_or_default()
}

fn other(family: &str) -> &'static str {
    if family == "IPv4" { "IPv6" } else { "IPv4" }
}

/// Completes the families and their policy. `cluster`: the families that the cluster has, its first one first.
pub(super) fn complete(
    spec: &mut Value,
    old: Option<&Value>,
    cluster: &[&str],
) -> Result<(), Vec<FieldError>> {
    let old = old.filter(|old| needs::address(old));
    if !needs::address(spec) || old.is_some_and(|old| stays(spec, old)) {
        return Ok(());
    }
    let usual = if is_free(spec) { REQUIRE } else { SINGLE };
    let said = [policy(spec), old.map_or("", policy)].into_iter().find(|said| !said.is_empty());
    let wanted = said.unwrap_or(usual).to_owned();
    let mut errors = old.map(|old| narrow(spec, old, &wanted)).unwrap_or_default();
    let families = families(spec, &wanted, cluster, &mut errors);
    let Some(spec) = spec.as_object_mut() else { return Ok(()) };
    if errors.is_empty() {
        set(spec, &wanted, &families);
    } else if !old.is_some_and(|old| keep(spec, old)) {
        return Err(errors);
    }
    Ok(())
}

/// Who has no address and brings the endpoints may bring them of any family.
fn is_free(spec: &Value) -> bool {
    strings(spec, "clusterIPs").first() == Some(&"None")
        && spec["selector"].as_object().is_none_or(Map::is_empty)
}

/// The second family goes when the policy says so, and only then.
fn narrow(spec: &mut Value, old: &Value, wanted: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (key, called) in [("clusterIPs", "cluster IP"), ("ipFamilies", "IP family")] {
        let (now, then) = (strings(spec, key), strings(old, key));
        if wanted != SINGLE && (1..then.len()).contains(&now.len()) {
            let detail = format!("must be 'SingleStack' to release the secondary {called}");
            errors.push(FieldError::invalid("spec.ipFamilyPolicy", wanted, detail));
        } else if wanted == SINGLE && now == then {
            spec.get_mut(key).and_then(Value::as_array_mut).into_iter().for_each(|list| list.truncate(1));
        }
    }
    errors
}

/// Those that are named, those of further addresses, and those that the policy asks for.
fn families(spec: &Value, wanted: &str, cluster: &[&str], errors: &mut Vec<FieldError>) -> Vec<String> {
    let mut families = strings(spec, "ipFamilies");
    errors.extend(conflicts(spec, wanted, families.len()));
    let addresses = strings(spec, "clusterIPs").into_iter().enumerate().skip(families.len());
    for (at, family) in addresses.filter_map(|(at, address)| Some((at, family(address.parse().ok()?)))) {
        if !cluster.contains(&family) {
            let detail = format!("{family} is not configured on this cluster");
            errors.push(FieldError::invalid(
                format!("spec.clusterIPs[{at}]"),
                spec["clusterIPs"].clone(),
                detail,
            ));
        }
        families.push(family);
    }
    if families.is_empty() {
        families.extend(cluster.first());
    }
    if errors.is_empty() && !is_free(spec) {
        *errors = unavailable(wanted, &families, cluster);
    }
    if let ([only], true) = (&families[..], wanted != SINGLE && (is_free(spec) || cluster.len() > 1)) {
        families.push(other(only));
    }
    families.into_iter().map(str::to_owned).collect()
}

/// What an earlier version stored stays as long as nobody changes it, whatever the cluster has. Answers whether nobody does.
fn keep(spec: &mut Map<String, Value>, old: &Value) -> bool {
    const FIELDS: [&str; 3] = ["ipFamilyPolicy", "ipFamilies", "clusterIPs"];
    let kept = FIELDS.iter().all(|key| spec.get(*key).is_none_or(|value| Some(value) == old.get(*key)));
    for key in FIELDS.into_iter().filter(|_| kept) {
        if let Some(value) = old.get(key) {
            spec.insert(key.to_owned(), value.clone());
        }
    }
    kept
}

/// A service that would take both families is not changed because the cluster was.
fn stays(spec: &Value, old: &Value) -> bool {
    let same = |key: &str| spec.get(key) == old.get(key);
    policy(spec) == PREFER && ["ipFamilyPolicy", "type", "clusterIPs", "ipFamilies"].into_iter().all(same)
}

fn set(spec: &mut Map<String, Value>, policy: &str, families: &[String]) {
    spec.insert("ipFamilyPolicy".to_owned(), policy.into());
    spec.insert("ipFamilies".to_owned(), json!(families));
}

fn conflicts(spec: &Value, wanted: &str, families: usize) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (count, called) in [(strings(spec, "clusterIPs").len(), "cluster IPs"), (families, "IP families")] {
        if wanted == SINGLE && count == 2 {
            let detail = format!(
                "must be 'RequireDualStack' or 'PreferDualStack' when multiple {called} are specified"
            );
            errors.push(FieldError::invalid("spec.ipFamilyPolicy", wanted, detail));
        }
    }
    errors
}

/// What the cluster does not have.
fn unavailable(wanted: &str, families: &[&str], cluster: &[&str]) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if wanted == REQUIRE && cluster.len() < 2 {
        let detail = "this cluster is not configured for dual-stack services";
        errors.push(FieldError::invalid("spec.ipFamilyPolicy", wanted, detail));
    }
    for (at, given) in families.iter().enumerate().filter(|(_, given)| !cluster.contains(given)) {
        let path = format!("spec.ipFamilies[{at}]");
        errors.push(FieldError::invalid(path, *given, "not configured on this cluster"));
    }
    errors
}

#[cfg(test)]
mod tests;
