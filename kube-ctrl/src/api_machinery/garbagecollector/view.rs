//! Classifies an object, or the dependents of a deleted owner, by the action that the garbage collector must take.

use super::graph::DependencyGraph;
use super::node::{FOREGROUND_FINALIZER, GraphNode, ORPHAN_FINALIZER, has_finalizer};
use crate::error::{Error, Result};
use crate::runner::{Informers, metadata};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use std::collections::HashMap;

/// The prefix of a queue key that stands for all dependents of a deleted owner, followed by the owner's UID.
pub(super) const DEPENDENTS_OF: &str = "dependents of ";

/// The state of one object, or of the dependents of a deleted one.
#[derive(Clone, Debug)]
pub(crate) struct GarbageCollectorReconcileInput(pub(super) Vec<GcClassification>);

/// The garbage collector's classification of one object.
#[derive(Clone, Debug)]
pub(super) enum GcClassification {
    /// The object is being deleted with the `orphan` finalizer, so its dependents must be orphaned first.
    Orphaning { object: GraphNode, dependents: Vec<GraphNode> },
    /// The object is in foreground deletion and has no blocking dependents left.
    Unblocked(GraphNode),
    /// The object is not being deleted, and at least one of its owners is absent or in foreground deletion.
    OwnerGone { object: GraphNode, dependents: Vec<GraphNode>, owners: Vec<(OwnerReference, OwnerState)> },
    /// The object has an ownerReference to an owner in another namespace.
    InvalidOwnerNamespace(GraphNode, OwnerReference),
    /// The state of one of the object's owners cannot be determined yet.
    Unresolved,
}

/// The state of the owner that an ownerReference points to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OwnerState {
    /// The owner exists.
    Solid,
    /// The owner does not exist.
    Dangling,
    /// The owner is in foreground deletion, waiting for its dependents.
    WaitingForDependents,
    /// The owner is in another namespace, which counts as absent.
    OtherNamespace,
    /// The owner's kind is namespaced but the dependent is cluster-scoped. The reference cannot be resolved,
    /// so the dependent is kept.
    Unresolvable,
}

/// Caches owner states by namespace and UID within one reconcile, since many dependents share an owner.
type OwnerStateCache = HashMap<(String, String), OwnerState>;

pub(super) async fn observe(
    graph: &DependencyGraph,
    informers: &Informers,
    key: &str,
) -> Result<Option<GarbageCollectorReconcileInput>> {
    graph.check_synced()?;
    let items = match key.strip_prefix(DEPENDENTS_OF) {
        Some(uid) => classify_dependents(graph, informers, graph.dependents(uid)).await?,
        None => match graph.find(key) {
            Some(object) => classify_object(graph, informers, object).await?,
            None => Vec::new(),
        },
    };
    if items.is_empty() {
        return Ok(None);
    }
    Ok(Some(GarbageCollectorReconcileInput(items)))
}

async fn classify_object(
    graph: &DependencyGraph,
    informers: &Informers,
    object: GraphNode,
) -> Result<Vec<GcClassification>> {
    if object.is_deleting() && object.has_finalizer(ORPHAN_FINALIZER) {
        return Ok(vec![GcClassification::Orphaning { dependents: graph.dependents(object.uid()), object }]);
    }
    if !object.is_deleting_dependents() {
        return classify_dependents(graph, informers, vec![object]).await;
    }
    let dependents = graph.dependents(object.uid());
    let is_blocked = dependents.iter().any(|dependent| blocks_owner_deletion(dependent, object.uid()));

    let mut items = classify_dependents(graph, informers, dependents).await?;
    if !is_blocked {
        items.push(GcClassification::Unblocked(object));
    }
    Ok(items)
}

/// Classifies objects by the state of their owners. An object whose owner cannot be looked up does not block
/// the others.
async fn classify_dependents(
    graph: &DependencyGraph,
    informers: &Informers,
    objects: Vec<GraphNode>,
) -> Result<Vec<GcClassification>> {
    let mut owner_states = OwnerStateCache::new();
    let mut items = Vec::new();
    let mut failure = None;
    for object in objects.into_iter().filter(|object| !object.is_deleting()) {
        match classify_references(graph, informers, object, &mut owner_states).await {
            Ok(found) => items.extend(found),
            // The owner's kind is not in discovery, but may appear later.
            Err(Error::Pending(_)) => items.push(GcClassification::Unresolved),
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => {
                failure = Some(error);
                items.push(GcClassification::Unresolved);
            }
        }
    }

    if let Some(error) = failure {
        tracing::warn!(%error, "garbage collector cannot look up an owner, and keeps its dependents until a retry");
    }
    Ok(items)
}

/// Whether a dependent blocks an owner's foreground deletion through `blockOwnerDeletion`.
fn blocks_owner_deletion(dependent: &GraphNode, uid: &str) -> bool {
    dependent.owners().iter().any(|owner| owner.uid == uid && owner.block_owner_deletion == Some(true))
}

async fn classify_references(
    graph: &DependencyGraph,
    informers: &Informers,
    object: GraphNode,
    owner_states: &mut OwnerStateCache,
) -> Result<Vec<GcClassification>> {
    let mut owners = Vec::new();
    for owner in object.owners() {
        owners.push((owner.clone(), owner_state(graph, informers, &object, owner, owner_states).await?));
    }

    // With a solid owner, the object loses its reference to the waiting one and stops blocking it. That cannot be
    // undone, so it must not rest on a stale cache.
    if owners.iter().any(|(_, state)| *state == OwnerState::WaitingForDependents) {
        for (owner, state) in owners.iter_mut().filter(|(_, state)| *state == OwnerState::Solid) {
            *state = confirm_solid(graph, informers, &object, owner).await;
        }
    }

    let mut items = Vec::new();
    for (owner, state) in &owners {
        if matches!(state, OwnerState::OtherNamespace | OwnerState::Unresolvable) {
            items.push(GcClassification::InvalidOwnerNamespace(object.clone(), owner.clone()));
        }
    }

    let has_lost_owner = owners.iter().any(|(_, state)| *state != OwnerState::Solid);
    if has_lost_owner && owners.iter().all(|(_, state)| *state != OwnerState::Unresolvable) {
        items.push(GcClassification::OwnerGone {
            dependents: graph.dependents(object.uid()),
            object,
            owners,
        });
    }
    Ok(items)
}

async fn owner_state(
    graph: &DependencyGraph,
    informers: &Informers,
    object: &GraphNode,
    owner: &OwnerReference,
    owner_states: &mut OwnerStateCache,
) -> Result<OwnerState> {
    let cache_key = (object.namespace().to_owned(), owner.uid.clone());
    if let Some(cached) = owner_states.get(&cache_key) {
        return Ok(*cached);
    }

    let state = match graph.find(&owner.uid) {
        // An owner must be cluster-scoped, or in its dependent's namespace.
        Some(node) if node.namespace().is_empty() || node.namespace() == object.namespace() => {
            if node.is_deleting_dependents() { OwnerState::WaitingForDependents } else { OwnerState::Solid }
        }
        // The owner's cache may lag behind the dependent's, so only the API server can tell that the owner is gone.
        cached => match fetch_owner_state(graph, informers, object, owner).await? {
            OwnerState::Dangling if cached.is_some() => OwnerState::OtherNamespace,
            state => state,
        },
    };
    owner_states.insert(cache_key, state);
    Ok(state)
}

/// Rechecks a cached owner. If it is being deleted too, the dependent must keep blocking its other owners.
async fn confirm_solid(
    graph: &DependencyGraph,
    informers: &Informers,
    object: &GraphNode,
    owner: &OwnerReference,
) -> OwnerState {
    // A lookup by a wrong name or kind is no evidence that the owner is gone.
    let is_misnamed = graph.find(&owner.uid).is_some_and(|node| {
        let resource = &node.resource.resource;
        node.metadata().name.as_ref() != Some(&owner.name)
            || resource.kind != owner.kind
            || resource.api_version != owner.api_version
    });

    match fetch_owner_state(graph, informers, object, owner).await {
        Ok(OwnerState::WaitingForDependents) => OwnerState::WaitingForDependents,
        Ok(OwnerState::Dangling) if !is_misnamed => OwnerState::Dangling,
        Ok(_) => OwnerState::Solid,
        Err(error) => {
            tracing::debug!(owner = owner.name.as_str(), %error, "failed to recheck an owner, trusting the cache");
            OwnerState::Solid
        }
    }
}

/// Looks up an owner on the API server.
async fn fetch_owner_state(
    graph: &DependencyGraph,
    informers: &Informers,
    object: &GraphNode,
    owner: &OwnerReference,
) -> Result<OwnerState> {
    let Some(resource) = graph.resource(&owner.api_version, &owner.kind) else {
        return Err(Error::Pending(format!("no resource for {} {}", owner.api_version, owner.kind)));
    };
    let namespace = match (resource.namespaced, object.namespace()) {
        (true, "") => return Ok(OwnerState::Unresolvable),
        (true, namespace) => Some(namespace),
        (false, _) => None,
    };

    let found = metadata::get(&informers.client(), &resource.resource, namespace, &owner.name).await?;
    // An object with the owner's name but another UID is not the owner.
    let Some(found) = found.filter(|found| found.metadata.uid.as_ref() == Some(&owner.uid)) else {
        return Ok(OwnerState::Dangling);
    };
    if found.metadata.deletion_timestamp.is_some() && has_finalizer(&found.metadata, FOREGROUND_FINALIZER) {
        Ok(OwnerState::WaitingForDependents)
    } else {
        Ok(OwnerState::Solid)
    }
}
