//! Plans the deletion or orphaning of objects whose owners are deleted or being deleted.

use super::node::{FOREGROUND_FINALIZER, GraphNode, ORPHAN_FINALIZER};
use super::view::{GarbageCollectorReconcileInput, GcClassification, OwnerState};
use crate::runner::{Action, Delete, EventToRecord, Key, Patch, Plan, Severity, Target};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::PropagationPolicy;
use serde_json::{Value, json};
use std::collections::HashSet;

/// How often in each discovery interval an owner is looked up again whose state could not be determined. Its kind
/// may appear in the next discovery.
const RETRIES_PER_DISCOVERY: u32 = 3;

pub(super) fn plan(view: &GarbageCollectorReconcileInput) -> Plan {
    // Run the actions independently, so that one failing object does not block the others.
    let plan = Plan::of(vec![Action::Together(view.0.iter().filter_map(item_action).collect())]);
    let has_unresolved = view.0.iter().any(|item| matches!(item, GcClassification::Unresolved));
    if has_unresolved { plan.again_after(super::DISCOVERY_INTERVAL / RETRIES_PER_DISCOVERY) } else { plan }
}

/// Ends the foreground deletion of an owner that no dependent blocks.
pub(super) fn finish_foreground_deletion(view: &GarbageCollectorReconcileInput) -> Plan {
    let mut actions = Vec::new();
    for item in &view.0 {
        if let GcClassification::Unblocked(owner) = item {
            actions.push(remove_finalizer(owner, FOREGROUND_FINALIZER));
        }
    }
    Plan::of(actions)
}

fn item_action(item: &GcClassification) -> Option<Action> {
    Some(match item {
        GcClassification::Orphaning { object, dependents } => orphan_dependents(object, dependents),
        GcClassification::OwnerGone { object, dependents, owners } => {
            attempt_to_delete(object, dependents, owners)
        }
        GcClassification::InvalidOwnerNamespace(object, owner) => {
            invalid_namespace_event(object, owner).into()
        }
        GcClassification::Unblocked(_) | GcClassification::Unresolved => return None,
    })
}

fn invalid_namespace_event(
    object: &GraphNode,
    OwnerReference { api_version, kind, name, uid, .. }: &OwnerReference,
) -> EventToRecord {
    let resource = &object.resource.resource;
    let meta = object.metadata();
    let namespace = object.namespace();
    let about = ObjectReference {
        api_version: Some(resource.api_version.clone()),
        kind: Some(resource.kind.clone()),
        namespace: meta.namespace.clone(),
        name: meta.name.clone(),
        uid: meta.uid.clone(),
        ..ObjectReference::default()
    };
    let owner = format!("[{api_version}/{kind}, namespace: {namespace}, name: {name}, uid: {uid}]");
    let message = format!("ownerRef {owner} does not exist in namespace {namespace:?}");
    EventToRecord { about, severity: Severity::Warning, reason: "OwnerRefInvalidNamespace", message }
}

/// Removes the ownerReference from all dependents, and only then removes the owner's `orphan` finalizer.
fn orphan_dependents(object: &GraphNode, dependents: &[GraphNode]) -> Action {
    let patches = dependents
        .iter()
        .map(|dependent| retain_owner_references(dependent, |owner| owner.uid != object.uid()));
    Action::InOrder(vec![Action::Together(patches.collect()), remove_finalizer(object, ORPHAN_FINALIZER)])
}

fn attempt_to_delete(
    object: &GraphNode,
    dependents: &[GraphNode],
    owners: &[(OwnerReference, OwnerState)],
) -> Action {
    let any = |expected| owners.iter().any(|(_, state)| *state == expected);
    if any(OwnerState::Solid) {
        // At least one owner still exists, so keep the object and remove only its references to owners that
        // are absent or being deleted.
        let solid = owners.iter().filter(|(_, state)| *state == OwnerState::Solid);
        let solid: HashSet<&String> = solid.map(|(owner, _)| &owner.uid).collect();
        return retain_owner_references(object, |owner| solid.contains(&owner.uid));
    }

    if any(OwnerState::WaitingForDependents) && !dependents.is_empty() {
        // A dependent in foreground deletion may indicate an ownership cycle. Clear this object's
        // `blockOwnerDeletion` to avoid a deadlock.
        if dependents.iter().any(GraphNode::is_deleting_dependents) {
            return Action::InOrder(vec![unblock_owner_references(object), delete_after_patch(object)]);
        }
        return delete(object, PropagationPolicy::Foreground);
    }

    // No owner waits for this object's dependents, so its own finalizers choose the policy.
    let policy = if object.has_finalizer(ORPHAN_FINALIZER) {
        PropagationPolicy::Orphan
    } else if object.has_finalizer(FOREGROUND_FINALIZER) {
        PropagationPolicy::Foreground
    } else {
        PropagationPolicy::Background
    };
    delete(object, policy)
}

fn target(node: &GraphNode) -> Target {
    let name = node.metadata().name.clone().unwrap_or_default();
    Target::new(node.resource.resource.clone(), Key::new(node.namespace(), name), node.uid())
}

/// Deletes an object with a resourceVersion precondition.
fn delete(node: &GraphNode, policy: PropagationPolicy) -> Action {
    let resource_version = node.metadata().resource_version.clone();
    Delete { resource_version, propagation: Some(policy), ..Delete::of(target(node)) }.into()
}

/// Deletes an object in the foreground without a resourceVersion precondition, because the preceding action
/// has patched it.
fn delete_after_patch(node: &GraphNode) -> Action {
    Delete { propagation: Some(PropagationPolicy::Foreground), ..Delete::of(target(node)) }.into()
}

fn patch(node: &GraphNode, mut meta: Value) -> Action {
    meta["resourceVersion"] = json!(node.metadata().resource_version);
    meta["uid"] = json!(node.metadata().uid);
    Patch { target: target(node), subresource: None, body: json!({"metadata": meta}) }.into()
}

fn retain_owner_references(node: &GraphNode, keep: impl Fn(&OwnerReference) -> bool) -> Action {
    let owners: Vec<&OwnerReference> = node.owners().iter().filter(|owner| keep(owner)).collect();
    patch(node, json!({"ownerReferences": owners}))
}

fn unblock_owner_references(node: &GraphNode) -> Action {
    let mut owners = node.owners().to_vec();
    for owner in &mut owners {
        if owner.block_owner_deletion == Some(true) {
            owner.block_owner_deletion = Some(false);
        }
    }
    patch(node, json!({"ownerReferences": owners}))
}

fn remove_finalizer(node: &GraphNode, name: &str) -> Action {
    let finalizers = node.metadata().finalizers.iter().flatten();
    let remaining: Vec<&String> = finalizers.filter(|finalizer| *finalizer != name).collect();
    patch(node, json!({"finalizers": remaining}))
}
