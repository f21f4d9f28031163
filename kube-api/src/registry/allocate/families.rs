//! Defaults and validates the IP families of a Service.

use kube_api_kinds::kinds::service_needs;
use kube_api_schema::field::FieldError;
use serde_json::{Map, Value, json};

use super::allocation::family;

const SINGLE: &str = "SingleStack";
const PREFER: &str = "PreferDualStack";
const REQUIRE: &str = "RequireDualStack";

fn strings<'v>(spec: &'v Value, key: &str) -> Vec<&'v str> {
    spec.get(key).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).collect()
}

fn policy(spec: &Value) -> &str {
    spec.get("ipFamilyPolicy").and_then(Value::as_str).unwrap_or_default()
}

fn other_family(family: &str) -> &'static str {
    if family == "IPv4" { "IPv6" } else { "IPv4" }
}

/// Fills in `ipFamilies` and `ipFamilyPolicy`. `cluster` lists the cluster's IP families, primary first.
pub(super) fn init_ip_families(
    spec: &mut Value,
    old: Option<&Value>,
    cluster: &[&str],
) -> Result<(), Vec<FieldError>> {
    let old = old.filter(|old| service_needs::needs_cluster_ip(old));
    if !service_needs::needs_cluster_ip(spec)
        || old.is_some_and(|old| is_unchanged_prefer_dual_stack(spec, old))
    {
        return Ok(());
    }
    let default_policy = if is_headless_without_selector(spec) { REQUIRE } else { SINGLE };
    let explicit = [policy(spec), old.map_or("", policy)].into_iter().find(|explicit| !explicit.is_empty());
    let desired_policy = explicit.unwrap_or(default_policy).to_owned();
    let mut errors = old.map(|old| drop_secondary_family(spec, old, &desired_policy)).unwrap_or_default();
    let families = resolve_families(spec, &desired_policy, cluster, &mut errors);
    let Some(spec) = spec.as_object_mut() else { return Ok(()) };
    if errors.is_empty() {
        set_families(spec, &desired_policy, &families);
    } else if !old.is_some_and(|old| keep_stored_families(spec, old)) {
        return Err(errors);
    }
    Ok(())
}

/// Whether the Service is headless and has no selector. Its manually managed endpoints may be of any IP family.
fn is_headless_without_selector(spec: &Value) -> bool {
    strings(spec, "clusterIPs").first() == Some(&"None")
        && spec["selector"].as_object().is_none_or(Map::is_empty)
}

/// Drops the secondary IP family when the policy is `SingleStack`, and rejects dropping it under any other policy.
fn drop_secondary_family(spec: &mut Value, old: &Value, desired_policy: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (key, label) in [("clusterIPs", "cluster IP"), ("ipFamilies", "IP family")] {
        let new_values = strings(spec, key);
        let old_values = strings(old, key);
        if desired_policy != SINGLE && (1..old_values.len()).contains(&new_values.len()) {
            let detail = format!("must be 'SingleStack' to release the secondary {label}");
            errors.push(FieldError::invalid("spec.ipFamilyPolicy", desired_policy, detail));
        } else if desired_policy == SINGLE && new_values == old_values {
            spec.get_mut(key).and_then(Value::as_array_mut).into_iter().for_each(|list| list.truncate(1));
        }
    }
    errors
}

/// Returns the Service's IP families: those listed, those of additional ClusterIPs, and the second one if the
/// policy asks for dual-stack.
fn resolve_families(
    spec: &Value,
    desired_policy: &str,
    cluster: &[&str],
    errors: &mut Vec<FieldError>,
) -> Vec<String> {
    let mut families = strings(spec, "ipFamilies");
    errors.extend(single_stack_conflicts(spec, desired_policy, families.len()));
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
    if errors.is_empty() && !is_headless_without_selector(spec) {
        *errors = unsupported_families(desired_policy, &families, cluster);
    }
    if let ([only], true) =
        (&families[..], desired_policy != SINGLE && (is_headless_without_selector(spec) || cluster.len() > 1))
    {
        families.push(other_family(only));
    }
    families.into_iter().map(str::to_owned).collect()
}

/// Keeps a Service's stored IP family fields if the update leaves them unchanged, even if an older server
/// version stored families that the cluster does not support. Returns whether they are unchanged.
fn keep_stored_families(spec: &mut Map<String, Value>, old: &Value) -> bool {
    const FIELDS: [&str; 3] = ["ipFamilyPolicy", "ipFamilies", "clusterIPs"];
    let is_unchanged =
        FIELDS.iter().all(|key| spec.get(*key).is_none_or(|value| Some(value) == old.get(*key)));
    for key in FIELDS.into_iter().filter(|_| is_unchanged) {
        if let Some(value) = old.get(key) {
            spec.insert(key.to_owned(), value.clone());
        }
    }
    is_unchanged
}

/// Whether a `PreferDualStack` Service is unchanged. Such a Service keeps its families when the cluster's
/// families change.
fn is_unchanged_prefer_dual_stack(spec: &Value, old: &Value) -> bool {
    let same = |key: &str| spec.get(key) == old.get(key);
    policy(spec) == PREFER && ["ipFamilyPolicy", "type", "clusterIPs", "ipFamilies"].into_iter().all(same)
}

fn set_families(spec: &mut Map<String, Value>, policy: &str, families: &[String]) {
    spec.insert("ipFamilyPolicy".to_owned(), policy.into());
    spec.insert("ipFamilies".to_owned(), json!(families));
}

fn single_stack_conflicts(spec: &Value, desired_policy: &str, families: usize) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (count, label) in [(strings(spec, "clusterIPs").len(), "cluster IPs"), (families, "IP families")] {
        if desired_policy == SINGLE && count == 2 {
            let detail = format!(
                "must be 'RequireDualStack' or 'PreferDualStack' when multiple {label} are specified"
            );
            errors.push(FieldError::invalid("spec.ipFamilyPolicy", desired_policy, detail));
        }
    }
    errors
}

/// Returns errors for a policy or IP families that the cluster does not support.
fn unsupported_families(desired_policy: &str, families: &[&str], cluster: &[&str]) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if desired_policy == REQUIRE && cluster.len() < 2 {
        let detail = "this cluster is not configured for dual-stack services";
        errors.push(FieldError::invalid("spec.ipFamilyPolicy", desired_policy, detail));
    }
    for (at, given) in families.iter().enumerate().filter(|(_, given)| !cluster.contains(given)) {
        let path = format!("spec.ipFamilies[{at}]");
        errors.push(FieldError::invalid(path, *given, "not configured on this cluster"));
    }
    errors
}

#[cfg(test)]
mod tests;
