//! Confirms with the API server that no pod uses a terminating PVC.

use super::{PVC_FINALIZER, claims_of};
use crate::error::{Error, Result};
use crate::objects::pods::Pod;
use crate::runner::{Informer, Key};
use futures::StreamExt;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::{Client, Resource, ResourceExt};
use kube_ctrl_informer::{Event, Source, UndecodableObject, decode, seed_for};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};

/// The name of the index of terminating, protected PVCs by namespace.
const TERMINATING: &str = "terminating";

/// Lists the pods of a namespace once for all its PVCs that are terminating by then, as upstream does.
#[derive(Debug)]
pub(super) struct LiveUsage {
    claims: Informer<PersistentVolumeClaim>,
    /// The resourceVersions of the PVCs that a list for another PVC has found unused.
    unused: Mutex<HashMap<Key, Option<String>>>,
}

impl LiveUsage {
    pub(super) fn new(claims: Informer<PersistentVolumeClaim>) -> Self {
        claims.index(TERMINATING, |claim| {
            let is_waiting = claim.metadata.deletion_timestamp.is_some()
                && claim.finalizers().iter().any(|name| name == PVC_FINALIZER);
            match &claim.metadata.namespace {
                Some(namespace) if is_waiting => vec![namespace.clone()],
                _ => Vec::new(),
            }
        });
        Self { claims, unused: Mutex::default() }
    }

    /// Whether an earlier list has found this version of a PVC unused. The finding is discarded, so that a retry does
    /// not rely on an old list.
    pub(super) fn take_unused(&self, key: &Key) -> bool {
        let version = self.unused.lock().remove(key);
        version.is_some_and(|version| self.is_cached(key, version.as_deref()))
    }

    /// Lists the pods in a PVC's namespace, and returns whether any uses it.
    pub(super) async fn is_used(&self, client: Client, key: &Key) -> Result<bool> {
        // The list is evidence only for the PVCs that were terminating before it began.
        let terminating = self.claims.by_index(TERMINATING, &key.namespace);
        let used = list_used_claims(client, key).await?;
        let mut unused = self.unused.lock();
        for claim in terminating {
            let other = Key::of(claim.as_ref());
            let version = claim.resource_version();
            // A PVC that has changed meanwhile may have been reconciled for the last time.
            if other != *key && !used.contains(&other) && self.is_cached(&other, version.as_deref()) {
                unused.insert(other, version);
            }
        }
        Ok(used.contains(key))
    }

    fn is_cached(&self, key: &Key, version: Option<&str>) -> bool {
        self.claims.get(key).is_some_and(|claim| claim.metadata.resource_version.as_deref() == version)
    }
}

/// Returns the PVCs that the pods in the namespace of the PVC `key` use.
async fn list_used_claims(client: Client, key: &Key) -> Result<HashSet<Key>> {
    let source = Source::new(client, Pod::url_path(&(), Some(&key.namespace)), seed_for(&key.name));
    let mut pods = source.events(decode::<Pod>);
    let mut used = HashSet::new();
    while let Some(event) = pods.next().await {
        match event {
            Event::Applied(pod) => used.extend(claims_of(&pod)),
            Event::Unreadable(pod) => {
                used.extend(claims_of(&partial_pod(&pod)));
                // No watch event would signal this undecodable pod's deletion, so fail and retry with backoff.
                if used.contains(key) {
                    return Err(Error::Pending(format!("PVC may be in use by pod {}", pod.key())));
                }
            }
            Event::Listed(_) => return Ok(used),
            _ => {}
        }
    }
    Err(Error::Pending("the list of pods is incomplete".to_owned()))
}

/// Rebuilds a pod from the parts of an undecodable object that still decode.
fn partial_pod(pod: &UndecodableObject) -> Pod {
    Pod { metadata: pod.metadata.clone(), spec: Some(pod.part("spec")), status: None }
}
