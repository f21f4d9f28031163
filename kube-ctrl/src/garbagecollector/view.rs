//! What the collector looks at for one uid.

use super::graph::Graph;
use super::node::{FOREGROUND, Node, ORPHAN};
use crate::runner::{Informers, metadata};
use crate::{Error, Result};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use std::collections::HashMap;

/// A key with this prefix stands for all dependents of the uid behind it, which is gone.
pub(super) const DEPENDENTS_OF: &str = "dependents of ";

/// The state of one object, or of the dependents of a deleted one.
#[derive(Clone, Debug)]
pub struct View(pub(super) Vec<Case>);

// Its objects are only read.
impl std::panic::UnwindSafe for View {}
impl std::panic::RefUnwindSafe for View {}

/// The situation of one object.
#[derive(Clone, Debug)]
pub(super) enum Case {
    /// It is being deleted and first lets its dependents go.
    Orphaning { object: Node, dependents: Vec<Node> },
    /// It is being deleted and nothing blocks that any more.
    Unblocked(Node),
    /// It lives and at least one of its owners is gone or going.
    Deserted { object: Node, dependents: Vec<Node>, owners: Vec<(OwnerReference, Owner)> },
    /// It names an owner in a namespace that is not its own.
    Misplaced(Node, OwnerReference),
    /// Nobody can tell yet how one of its owners is.
    Unclear,
}

/// How an owner is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// It exists.
    Solid,
    /// It does not exist.
    Dangling,
    /// It is being deleted and waits for its dependents.
    Waiting,
    /// It is in another namespace, which is as if it did not exist.
    Elsewhere,
    /// It is of a kind with namespaces and its dependent is not: nobody can say where to look, so the dependent stays.
    Nowhere,
}

/// The answers about owners within one look: many dependents share one.
type Asked = HashMap<(String, String), Owner>;

pub(super) async fn observe(graph: &Graph, informers: &Informers, key: &str) -> Result<Option<View>> {
    graph.check_synced()?;
    let cases = match key.strip_prefix(DEPENDENTS_OF) {
        Some(uid) => all_deserted(graph, informers, graph.dependents(uid)).await?,
        None => match graph.find(key) {
            Some(object) => cases_of(graph, informers, object).await?,
            None => Vec::new(),
        },
    };
    Ok(Some(View(cases)).filter(|view| !view.0.is_empty()))
}

async fn cases_of(graph: &Graph, informers: &Informers, object: Node) -> Result<Vec<Case>> {
    if object.is_deleting() && object.has_finalizer(ORPHAN) {
        return Ok(vec![Case::Orphaning { dependents: graph.dependents(object.uid()), object }]);
    }
    if !object.waits_for_dependents() {
        return all_deserted(graph, informers, vec![object]).await;
    }
    let dependents = graph.dependents(object.uid());
    match dependents.iter().any(|dependent| blocks(dependent, object.uid())) {
        true => all_deserted(graph, informers, dependents).await,
        false => Ok(vec![Case::Unblocked(object)]),
    }
}

/// One object whose owner is of an unknown kind must not keep the others.
async fn all_deserted(graph: &Graph, informers: &Informers, objects: Vec<Node>) -> Result<Vec<Case>> {
    let (mut asked, mut cases) = (Asked::new(), Vec::new());
    for object in objects.into_iter().filter(|object| !object.is_deleting()) {
        match deserted(graph, informers, object, &mut asked).await {
            Err(Error::Pending(_)) => cases.push(Case::Unclear),
            found => cases.extend(found?),
        }
    }
    Ok(cases)
}

/// Whether a dependent keeps an owner from being deleted in foreground.
fn blocks(dependent: &Node, uid: &str) -> bool {
    dependent.owners().iter().any(|owner| owner.uid == uid && owner.block_owner_deletion == Some(true))
}

async fn deserted(
    graph: &Graph,
    informers: &Informers,
    object: Node,
    asked: &mut Asked,
) -> Result<Vec<Case>> {
    let mut owners = Vec::new();
    for owner in object.owners() {
        owners.push((owner.clone(), state_of(graph, informers, &object, owner, asked).await?));
    }
    let misplaced = owners.iter().filter(|(_, state)| matches!(state, Owner::Elsewhere | Owner::Nowhere));
    let mut cases: Vec<_> =
        misplaced.map(|(owner, _)| Case::Misplaced(object.clone(), owner.clone())).collect();
    let states = || owners.iter().map(|(_, state)| *state);
    if states().any(|state| state != Owner::Solid) && states().all(|state| state != Owner::Nowhere) {
        cases.push(Case::Deserted { dependents: graph.dependents(object.uid()), object, owners });
    }
    Ok(cases)
}

async fn state_of(
    graph: &Graph,
    informers: &Informers,
    object: &Node,
    owner: &OwnerReference,
    asked: &mut Asked,
) -> Result<Owner> {
    let reachable = |node: &Node| node.namespace().is_empty() || node.namespace() == object.namespace();
    let place = (object.namespace().to_owned(), owner.uid.clone());
    if let Some(known) = asked.get(&place) {
        return Ok(*known);
    }
    let state = match graph.find(&owner.uid) {
        Some(node) if reachable(&node) && node.waits_for_dependents() => Owner::Waiting,
        Some(node) if reachable(&node) => Owner::Solid,
        known => match ask(graph, informers, object, owner).await? {
            Owner::Dangling if known.is_some() => Owner::Elsewhere,
            state => state,
        },
    };
    asked.insert(place, state);
    Ok(state)
}

/// Asks the server about an owner that no cache knows.
async fn ask(graph: &Graph, informers: &Informers, object: &Node, owner: &OwnerReference) -> Result<Owner> {
    let Some(resource) = graph.resource(&owner.api_version, &owner.kind) else {
        return Err(Error::Pending(format!("no resource for {} {}", owner.api_version, owner.kind)));
    };
    let namespace = match (resource.namespaced, object.namespace()) {
        (true, "") => return Ok(Owner::Nowhere),
        (true, namespace) => Some(namespace),
        (false, _) => None,
    };
    Ok(match metadata::get(&informers.client(), &resource.resource, namespace, &owner.name).await? {
        Some(found) if found.metadata.uid.as_deref() == Some(owner.uid.as_str()) => {
            let foreground = found.metadata.finalizers.iter().flatten().any(|name| name == FOREGROUND);
            if found.metadata.deletion_timestamp.is_some() && foreground {
                Owner::Waiting
            } else {
                Owner::Solid
            }
        }
        _ => Owner::Dangling,
    })
}
