//! Defaults and validates the IP families of a Service.

use kube_api_kinds::kinds::service_needs;
use kube_api_schema::field::FieldError;
use serde_json::{Map, Value, json};

use super::allocation::family;

// The values of `ipFamilyPolicy`.
const SINGLE: &str = "SingleStack";
const PREFER: &str = "PreferDualStack";
const REQUIRE: &str = "RequireDualStack";

/// The fields of a Service's spec that determine its IP families.
const FAMILY_FIELDS: [&str; 3] = ["ipFamilyPolicy", "ipFamilies", "clusterIPs"];

/// A list in a Service's spec that has one entry for each IP family.
struct PerFamilyList {
    key: &'static str,
    /// The names of one entry and of several, for error messages.
    singular: &'static str,
    plural: &'static str,
}

const PER_FAMILY_LISTS: [PerFamilyList; 2] = [
    PerFamilyList { key: "clusterIPs", singular: "cluster IP", plural: "cluster IPs" },
    PerFamilyList { key: "ipFamilies", singular: "IP family", plural: "IP families" },
];

/// Fills in `ipFamilies` and `ipFamilyPolicy`. `cluster` lists the cluster's IP families, primary first.
pub(super) fn init_ip_families(
    spec: &mut Value,
    old: Option<&Value>,
    cluster: &[&str],
) -> Result<(), Vec<FieldError>> {
    if !service_needs::needs_cluster_ip(spec) {
        return Ok(());
    }

    // A Service that had no ClusterIP, such as an ExternalName, is treated like a new one.
    let old = old.filter(|old| service_needs::needs_cluster_ip(old));
    if old.is_some_and(|old| is_unchanged_prefer_dual_stack(spec, old)) {
        return Ok(());
    }

    let policy = desired_policy(spec, old).to_owned();
    let mut errors = match old {
        Some(old) => drop_secondary_family(spec, old, &policy),
        None => Vec::new(),
    };
    let families = resolve_families(spec, &policy, cluster, &mut errors);

    let Some(spec) = spec.as_object_mut() else { return Ok(()) };
    if errors.is_empty() {
        spec.insert("ipFamilyPolicy".to_owned(), policy.into());
        spec.insert("ipFamilies".to_owned(), json!(families));
        return Ok(());
    }

    // An older server may have stored families that the cluster does not support. Such a Service can still be
    // updated, as long as the update leaves them alone.
    if let Some(old) = old
        && has_stored_families(spec, old)
    {
        restore_stored_families(spec, old);
        return Ok(());
    }
    Err(errors)
}

/// Returns the submitted `ipFamilyPolicy`, or else the stored one, or else the default.
fn desired_policy<'v>(spec: &'v Value, old: Option<&'v Value>) -> &'v str {
    if let Some(submitted) = explicit_policy(spec) {
        return submitted;
    }
    if let Some(stored) = old.and_then(explicit_policy) {
        return stored;
    }
    if is_headless_without_selector(spec) { REQUIRE } else { SINGLE }
}

/// Whether the Service is headless and has no selector. Its manually managed endpoints may be of any IP family.
fn is_headless_without_selector(spec: &Value) -> bool {
    strings(spec, "clusterIPs").first() == Some(&"None")
        && spec["selector"].as_object().is_none_or(Map::is_empty)
}

/// Whether a `PreferDualStack` Service is unchanged. Such a Service keeps its families when the cluster's
/// families change.
fn is_unchanged_prefer_dual_stack(spec: &Value, old: &Value) -> bool {
    let keys = ["ipFamilyPolicy", "type", "clusterIPs", "ipFamilies"];
    explicit_policy(spec) == Some(PREFER) && keys.into_iter().all(|key| spec.get(key) == old.get(key))
}

/// Drops the secondary IP family when the policy is `SingleStack`, and rejects dropping it under any other policy.
fn drop_secondary_family(spec: &mut Value, old: &Value, policy: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for PerFamilyList { key, singular, .. } in PER_FAMILY_LISTS {
        let new_values = strings(spec, key);
        let old_values = strings(old, key);
        let is_shortened = !new_values.is_empty() && new_values.len() < old_values.len();
        let is_unchanged = new_values == old_values;

        if policy != SINGLE && is_shortened {
            let detail = format!("must be 'SingleStack' to release the secondary {singular}");
            errors.push(FieldError::invalid("spec.ipFamilyPolicy", policy, detail));
        } else if policy == SINGLE
            && is_unchanged
            && let Some(Value::Array(values)) = spec.get_mut(key)
        {
            values.truncate(1);
        }
    }
    errors
}

/// Returns the Service's IP families: those listed, those of additional ClusterIPs, and the second one if the
/// policy asks for dual-stack.
fn resolve_families(
    spec: &Value,
    policy: &str,
    cluster: &[&str],
    errors: &mut Vec<FieldError>,
) -> Vec<String> {
    errors.extend(single_stack_conflicts(spec, policy));

    let mut families = strings(spec, "ipFamilies");
    for (index, address) in strings(spec, "clusterIPs").into_iter().enumerate().skip(families.len()) {
        // The `None` of a headless Service has no family.
        let Ok(address) = address.parse() else { continue };
        let family = family(address);
        if !cluster.contains(&family) {
            let path = format!("spec.clusterIPs[{index}]");
            let detail = format!("{family} is not configured on this cluster");
            errors.push(FieldError::invalid(path, spec["clusterIPs"].clone(), detail));
        }
        families.push(family);
    }

    if families.is_empty()
        && let Some(&primary) = cluster.first()
    {
        families.push(primary);
    }

    let allows_any_family = is_headless_without_selector(spec);
    if errors.is_empty() && !allows_any_family {
        *errors = unsupported_families(policy, &families, cluster);
    }

    let is_dual_stack = policy != SINGLE && (allows_any_family || cluster.len() > 1);
    if is_dual_stack && let [only] = families[..] {
        families.push(other_family(only));
    }
    families.into_iter().map(str::to_owned).collect()
}

/// Returns errors for a `SingleStack` Service that lists two ClusterIPs or IP families.
fn single_stack_conflicts(spec: &Value, policy: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for PerFamilyList { key, plural, .. } in PER_FAMILY_LISTS {
        if policy == SINGLE && strings(spec, key).len() == 2 {
            let detail = format!(
                "must be 'RequireDualStack' or 'PreferDualStack' when multiple {plural} are specified"
            );
            errors.push(FieldError::invalid("spec.ipFamilyPolicy", policy, detail));
        }
    }
    errors
}

/// Returns errors for a policy or IP families that the cluster does not support.
fn unsupported_families(policy: &str, families: &[&str], cluster: &[&str]) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if policy == REQUIRE && cluster.len() < 2 {
        let detail = "this cluster is not configured for dual-stack services";
        errors.push(FieldError::invalid("spec.ipFamilyPolicy", policy, detail));
    }

    for (index, family) in families.iter().enumerate() {
        if !cluster.contains(family) {
            let path = format!("spec.ipFamilies[{index}]");
            errors.push(FieldError::invalid(path, *family, "not configured on this cluster"));
        }
    }
    errors
}

/// Whether each IP family field is either omitted or has its stored value.
fn has_stored_families(spec: &Map<String, Value>, old: &Value) -> bool {
    FAMILY_FIELDS.into_iter().all(|key| spec.get(key).is_none_or(|value| Some(value) == old.get(key)))
}

fn restore_stored_families(spec: &mut Map<String, Value>, old: &Value) {
    for key in FAMILY_FIELDS {
        if let Some(value) = old.get(key) {
            spec.insert(key.to_owned(), value.clone());
        }
    }
}

fn explicit_policy(spec: &Value) -> Option<&str> {
    spec.get("ipFamilyPolicy")?.as_str().filter(|policy| !policy.is_empty())
}

fn strings<'v>(spec: &'v Value, key: &str) -> Vec<&'v str> {
    let Some(Value::Array(values)) = spec.get(key) else { return Vec::new() };
    values.iter().filter_map(Value::as_str).collect()
}

fn other_family(family: &str) -> &'static str {
    if family == "IPv4" { "IPv6" } else { "IPv4" }
}

#[cfg(test)]
mod tests;
