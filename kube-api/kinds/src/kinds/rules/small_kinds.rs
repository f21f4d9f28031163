//! The rules for Namespaces, Nodes, Secrets, PVs, PVCs and other kinds that need only a few.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Map, Value, json};

use super::{BuiltinRules, list, object_at, set_default, text, warnings};

pub(super) fn namespace() -> BuiltinRules {
    BuiltinRules {
        set_defaults: namespace_default,
        on_create: namespace_create,
        on_update: namespace_update,
        ..BuiltinRules::NONE
    }
}

/// Sets the `kubernetes.io/metadata.name` label, so that label selectors can match a namespace by name.
fn namespace_default(namespace: &mut Value) {
    let name = text(namespace, "/metadata/name").to_owned();
    if !name.is_empty()
        && let Some(labels) = object_at(namespace, &["metadata", "labels"])
    {
        labels.insert("kubernetes.io/metadata.name".to_owned(), name.into());
    }
}

/// Makes a new namespace `Active`, and adds the `kubernetes` finalizer for the namespace controller.
fn namespace_create(namespace: &mut Value) {
    if let Value::Object(map) = &mut *namespace {
        map.insert("status".to_owned(), json!({"phase": "Active"}));
    }
    let Some(spec) = object_at(namespace, &["spec"]) else { return };
    let finalizers = spec.entry("finalizers").or_insert_with(|| json!([]));
    if let Value::Array(finalizers) = finalizers
        && !finalizers.iter().any(|f| f == "kubernetes")
    {
        finalizers.push("kubernetes".into());
    }
}

/// Restores `spec.finalizers`, which only the `finalize` subresource may change.
fn namespace_update(new: &mut Value, old: &Value) {
    let Some(spec) = object_at(new, &["spec"]) else { return };
    match old.at("/spec/finalizers") {
        Some(finalizers) => spec.insert("finalizers".to_owned(), finalizers.clone()),
        None => spec.remove("finalizers"),
    };
}

pub(super) fn persistent_volume() -> BuiltinRules {
    BuiltinRules {
        on_create: persistent_volume_create,
        on_status_update: keep_phase_transition_time,
        warnings: warnings::persistent_volume,
        ..BuiltinRules::NONE
    }
}

/// Makes a new PV `Pending` as of its creation time.
fn persistent_volume_create(volume: &mut Value) {
    let mut status = json!({"phase": "Pending"});
    if let Some(now) = volume.at("/metadata/creationTimestamp") {
        status["lastPhaseTransitionTime"] = now.clone();
    }
    if let Value::Object(map) = volume {
        map.insert("status".to_owned(), status);
    }
}

/// Keeps a PV's `lastPhaseTransitionTime` if a status update omits it and does not change the phase.
fn keep_phase_transition_time(new: &mut Value, old: &Value) {
    const SINCE: &str = "lastPhaseTransitionTime";
    if new["status"]["phase"] == old["status"]["phase"] && new["status"][SINCE].is_null() {
        super::restore(new, old, "status", SINCE);
    }
}

pub(super) fn persistent_volume_claim() -> BuiltinRules {
    BuiltinRules {
        on_create: persistent_volume_claim_create,
        on_update: |new, old| sync_data_sources(new, old.get("spec")),
        warnings: warnings::claim,
        ..BuiltinRules::NONE
    }
}

fn persistent_volume_claim_create(claim: &mut Value) {
    if let Value::Object(map) = &mut *claim {
        map.insert("status".to_owned(), json!({"phase": "Pending"}));
    }
    sync_data_sources(claim, None);
}

/// Keeps a PVC's `dataSource` and `dataSourceRef` in sync. The older `dataSource` supports only PVCs and
/// VolumeSnapshots, and any other value in it is dropped.
fn sync_data_sources(claim: &mut Value, old: Option<&Value>) {
    const NAMES: [&str; 2] = ["dataSource", "dataSourceRef"];
    let Some(Value::Object(spec)) = claim.get_mut("spec") else { return };

    // If neither `dataSource` nor `dataSourceRef` changes, keep both as stored, even if only one is set.
    if old.is_some_and(|old| NAMES.iter().all(|name| spec.get(*name) == old.get(*name))) {
        return;
    }

    let had_source = old.is_some_and(|old| NAMES.iter().any(|name| old.get(*name).is_some()));
    if !had_source
        && !spec.contains_key("dataSourceRef")
        && spec.get("dataSource").is_some_and(|source| !is_supported_data_source(source))
    {
        spec.remove("dataSource");
    }

    match (spec.get("dataSource").cloned(), spec.get("dataSourceRef").cloned()) {
        (Some(source), None) => {
            spec.insert("dataSourceRef".to_owned(), source);
        }
        // `dataSource` cannot refer to another namespace.
        (None, Some(source)) if text(&source, "/namespace").is_empty() => {
            spec.insert("dataSource".to_owned(), source);
        }
        _ => {}
    }
}

fn is_supported_data_source(source: &Value) -> bool {
    matches!(
        (text(source, "/apiGroup"), text(source, "/kind")),
        ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot")
    )
}

pub(super) fn node() -> BuiltinRules {
    BuiltinRules { set_defaults: node_default, warnings: warnings::node, ..BuiltinRules::NONE }
}

/// Syncs a Node's `podCIDR` with `podCIDRs`, and defaults `allocatable` to `capacity`.
fn node_default(node: &mut Value) {
    if let Some(Value::Object(spec)) = node.get_mut("spec") {
        super::sync_singular_and_plural(spec, "podCIDR", "podCIDRs", None);
    }

    if let Some(Value::Object(status)) = node.get_mut("status")
        && !status.contains_key("allocatable")
        && let Some(capacity) = status.get("capacity").cloned()
    {
        status.insert("allocatable".to_owned(), capacity);
    }
}

pub(super) fn limit_range() -> BuiltinRules {
    BuiltinRules { set_defaults: limit_range_default, ..BuiltinRules::NONE }
}

/// Defaults a container limit's `default` from `max`, and its `defaultRequest` from `default` or
/// else `min`.
fn limit_range_default(range: &mut Value) {
    let Some(Value::Array(limits)) = range.pointer_mut("/spec/limits") else { return };
    for limit in limits {
        if limit.get("type").is_some_and(|ty| ty == "Container") {
            copy_missing_resources(limit, "max", "default");
            copy_missing_resources(limit, "default", "defaultRequest");
            copy_missing_resources(limit, "min", "defaultRequest");
        }
    }
}

fn copy_missing_resources(limit: &mut Value, from: &str, to: &str) {
    let Some(Value::Object(amounts)) = limit.get(from).cloned() else { return };
    let Some(defaults) = object_at(limit, &[to]) else { return };
    for (name, amount) in amounts {
        defaults.entry(name).or_insert(amount);
    }
}

pub(super) fn secret() -> BuiltinRules {
    BuiltinRules { set_defaults: secret_default, warnings: warnings::secret, ..BuiltinRules::NONE }
}

/// Merges a Secret's write-only `stringData` into `data`.
fn secret_default(secret: &mut Value) {
    let Value::Object(map) = secret else { return };
    let Some(Value::Object(string_data)) = map.remove("stringData") else { return };
    let data = map.entry("data").or_insert_with(|| Value::Object(Map::new()));
    if let Value::Object(data) = data {
        for (key, value) in string_data {
            data.insert(key, STANDARD.encode(value.as_str().unwrap_or_default()).into());
        }
    }
}

pub(super) fn network_policy() -> BuiltinRules {
    BuiltinRules {
        set_defaults: network_policy_default,
        warnings: warnings::network_policy,
        ..BuiltinRules::NONE
    }
}

fn network_policy_default(policy: &mut Value) {
    let egress = !list(policy, "/spec/egress").is_empty();
    if let Some(spec) = object_at(policy, &["spec"])
        && spec.get("policyTypes").and_then(Value::as_array).is_none_or(Vec::is_empty)
    {
        let types = if egress { json!(["Ingress", "Egress"]) } else { json!(["Ingress"]) };
        spec.insert("policyTypes".to_owned(), types);
    }
}

pub(super) fn role_binding() -> BuiltinRules {
    BuiltinRules { set_defaults: role_binding_default, ..BuiltinRules::NONE }
}

/// Defaults the `apiGroup` of User and Group subjects to the RBAC group. ServiceAccount subjects stay in the
/// core group.
fn role_binding_default(binding: &mut Value) {
    let Some(Value::Array(subjects)) = binding.get_mut("subjects") else { return };
    for subject in subjects {
        if matches!(text(subject, "/kind"), "User" | "Group")
            && let Value::Object(subject) = subject
        {
            set_default(subject, "apiGroup", "rbac.authorization.k8s.io");
        }
    }
}
