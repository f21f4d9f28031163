//! Removes from a bare pod what the cluster has added to it.

use kube::api::ObjectMeta;
use serde_json::Value;

use super::source::{items, items_mut, remove_fields};

const TOKEN_VOLUME_PREFIX: &str = "kube-api-access-";

/// Removes what admission and the scheduler add again, and the ephemeral containers, which no new pod may have.
pub(super) fn remove_injected(pod: &mut Value, saved: &ObjectMeta) {
    remove_fields(pod, "/spec", &["ephemeralContainers", "priority", "preemptionPolicy", "overhead"]);
    if !has_chosen_node(saved) {
        remove_fields(pod, "/spec", &["nodeName"]);
    }

    remove_token_entries(pod.pointer_mut("/spec/volumes"));
    for list in ["/spec/initContainers", "/spec/containers"] {
        for container in items_mut(pod, list) {
            remove_token_entries(container.get_mut("volumeMounts"));
        }
    }

    for term in items_mut(pod, "/spec/topologySpreadConstraints") {
        unmerge_label_keys(term);
    }
    for affinity in ["/spec/affinity/podAffinity", "/spec/affinity/podAntiAffinity"] {
        for term in items_mut(pod, &format!("{affinity}/requiredDuringSchedulingIgnoredDuringExecution")) {
            unmerge_label_keys(term);
        }
        for weighted in items_mut(pod, &format!("{affinity}/preferredDuringSchedulingIgnoredDuringExecution"))
        {
            if let Some(term) = weighted.get_mut("podAffinityTerm") {
                unmerge_label_keys(term);
            }
        }
    }
}

/// Whether the pod's author has set `nodeName`. A binding leaves no field manager of the main resource.
fn has_chosen_node(pod: &ObjectMeta) -> bool {
    pod.managed_fields.iter().flatten().any(|entry| {
        let is_main_resource = entry.subresource.as_deref().is_none_or(str::is_empty);
        let fields = entry.fields_v1.as_ref();
        is_main_resource && fields.is_some_and(|fields| fields.0.pointer("/f:spec/f:nodeName").is_some())
    })
}

fn remove_token_entries(list: Option<&mut Value>) {
    if let Some(Value::Array(entries)) = list {
        entries.retain(|entry| {
            !entry["name"].as_str().is_some_and(|name| name.starts_with(TOKEN_VOLUME_PREFIX))
        });
    }
}

/// Removes the expressions that the API server has derived from a term's label keys, since it rejects a second one.
fn unmerge_label_keys(term: &mut Value) {
    let keys = [items(&term["matchLabelKeys"]), items(&term["mismatchLabelKeys"])].concat();
    if let Some(Value::Array(expressions)) = term.pointer_mut("/labelSelector/matchExpressions") {
        expressions.retain(|expression| !keys.contains(&expression["key"]));
    }
}
