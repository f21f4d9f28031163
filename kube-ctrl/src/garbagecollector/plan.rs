//! What to do about an object whose owners are gone or going.

use super::node::{FOREGROUND, Node, ORPHAN};
use super::view::{Case, Owner, View};
use crate::runner::{Action, Delete, Key, Note, Patch, Plan, Severity, Target};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::PropagationPolicy;
use serde_json::{Value, json};

pub(super) fn plan(view: &View) -> Plan {
    // One object that cannot be dealt with must not keep the others.
    let plan = Plan::of(vec![Action::Together(view.0.iter().filter_map(step).collect())]);
    let is_unclear = view.0.iter().any(|case| matches!(case, Case::Unclear));
    if is_unclear { plan.again_after(super::REDISCOVER / 3) } else { plan }
}

fn step(case: &Case) -> Option<Action> {
    Some(match case {
        Case::Orphaning { object, dependents } => orphan(object, dependents),
        Case::Unblocked(object) => drop_finalizer(object, FOREGROUND),
        Case::Deserted { object, dependents, owners } => desert(object, dependents, owners),
        Case::Misplaced(object, owner) => misplaced(object, owner).into(),
        Case::Unclear => return None,
    })
}

fn misplaced(object: &Node, OwnerReference { api_version, kind, name, uid, .. }: &OwnerReference) -> Note {
    let (resource, meta, namespace) = (&object.resource.resource, object.metadata(), object.namespace());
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
    Note { about, severity: Severity::Warning, reason: "OwnerRefInvalidNamespace", message }
}

/// Lets all dependents go, and only then the object itself.
fn orphan(object: &Node, dependents: &[Node]) -> Action {
    let let_go = dependents.iter().map(|dependent| keep_owners(dependent, |owner| owner.uid != object.uid()));
    Action::InOrder(vec![Action::Together(let_go.collect()), drop_finalizer(object, ORPHAN)])
}

fn desert(object: &Node, dependents: &[Node], owners: &[(OwnerReference, Owner)]) -> Action {
    let is = |owner: &OwnerReference, wanted| {
        owners.iter().any(|(o, state)| o.uid == owner.uid && *state == wanted)
    };
    let any = |wanted| owners.iter().any(|(_, state)| *state == wanted);
    if any(Owner::Solid) {
        // Somebody still wants it: it only forgets the others.
        return keep_owners(object, |owner| is(owner, Owner::Solid));
    }
    if any(Owner::Waiting) && !dependents.is_empty() {
        let delete = delete(object, PropagationPolicy::Foreground);
        // A dependent that waits itself may wait for us: nobody may block us then.
        return match dependents.iter().any(Node::waits_for_dependents) {
            true => Action::InOrder(vec![unblock(object), delete_changed(object)]),
            false => delete,
        };
    }
    let policy = match object {
        node if node.has_finalizer(ORPHAN) => PropagationPolicy::Orphan,
        node if node.has_finalizer(FOREGROUND) => PropagationPolicy::Foreground,
        _ => PropagationPolicy::Background,
    };
    delete(object, policy)
}

fn target(node: &Node) -> Target {
    let name = node.metadata().name.clone().unwrap_or_default();
    Target::new(node.resource.resource.clone(), Key::new(node.namespace(), name), node.uid())
}

/// Deletes an object that is still as it was seen.
fn delete(node: &Node, policy: PropagationPolicy) -> Action {
    let resource_version = node.metadata().resource_version.clone();
    Delete { resource_version, propagation: Some(policy), ..Delete::of(target(node)) }.into()
}

/// Deletes an object that the step before has changed.
fn delete_changed(node: &Node) -> Action {
    Delete { propagation: Some(PropagationPolicy::Foreground), ..Delete::of(target(node)) }.into()
}

fn patch(node: &Node, mut meta: Value) -> Action {
    meta["resourceVersion"] = json!(node.metadata().resource_version);
    meta["uid"] = json!(node.metadata().uid);
    Patch { target: target(node), subresource: None, body: json!({"metadata": meta}) }.into()
}

fn keep_owners(node: &Node, keep: impl Fn(&OwnerReference) -> bool) -> Action {
    let owners: Vec<&OwnerReference> = node.owners().iter().filter(|owner| keep(owner)).collect();
    patch(node, json!({"ownerReferences": owners}))
}

fn unblock(node: &Node) -> Action {
    let free = |owner: &OwnerReference| OwnerReference { block_owner_deletion: Some(false), ..owner.clone() };
    let owners: Vec<OwnerReference> = node.owners().iter().map(free).collect();
    patch(node, json!({"ownerReferences": owners}))
}

fn drop_finalizer(node: &Node, name: &str) -> Action {
    let finalizers = node.metadata().finalizers.iter().flatten();
    let left: Vec<&String> = finalizers.filter(|finalizer| *finalizer != name).collect();
    patch(node, json!({"finalizers": left}))
}
