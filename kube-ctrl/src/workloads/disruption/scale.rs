//! Looks up the desired replicas of the controllers that own a PDB's pods.

use crate::objects::pods::Pod;
use crate::runner::{Informer, Informers, Key, TypedResource, controller_of};
use crate::workloads::scales::{ScaleClient, ScaleSubresourceError};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::ReplicationController;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube_ctrl_informer::Field;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The total desired replicas of the controllers that own a PDB's pods.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ExpectedScale {
    /// The sum of the controllers' desired replicas.
    pub(super) replicas: i32,
    /// Whether any pod has no controller.
    pub(super) has_unmanaged: bool,
}

/// Finds pod controllers in the informer caches, or through the `scale` subresource.
#[derive(Debug)]
pub(super) struct ControllerFinder {
    replication_controllers: Informer<ReplicationController>,
    replica_sets: Informer<ReplicaSet>,
    deployments: Informer<Deployment>,
    stateful_sets: Informer<StatefulSet>,
    scales: ScaleClient,
}

/// A controller's UID and desired replicas.
type ControllerScale = (String, i32);

fn cached_scale<K: TypedResource>(
    informer: &Informer<K>,
    namespace: &str,
    owner: &OwnerReference,
    replicas: impl Fn(&K) -> Option<i32>,
) -> Option<ControllerScale> {
    let cached = informer.get(&Key::new(namespace, &owner.name))?;
    let same = cached.meta().uid.as_ref() == Some(&owner.uid);
    same.then(|| (owner.uid.clone(), replicas(&cached).unwrap_or(1)))
}

impl ControllerFinder {
    pub(super) fn new(informers: &Arc<Informers>) -> Self {
        Self {
            replication_controllers: informers.get(),
            replica_sets: informers.get(),
            deployments: informers.get(),
            stateful_sets: informers.get(),
            scales: ScaleClient::new(informers),
        }
    }

    /// Sums the desired replicas of these pods' controllers. Fails if a controller cannot be found or its
    /// scale cannot be read.
    pub(super) async fn expected_scale(&self, pods: &[Arc<Pod>]) -> Result<ExpectedScale, String> {
        let mut owners = BTreeMap::new();
        let mut scale = ExpectedScale::default();
        let mut seen = BTreeMap::new();
        for pod in pods {
            let Some(owner) = controller_of(pod.as_ref()) else {
                scale.has_unmanaged = true;
                continue;
            };
            if seen.insert(owner.uid.clone(), ()).is_none() {
                let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
                let not_found = || {
                    format!(
                        "found no controllers for pod {:?}",
                        pod.metadata.name.as_deref().unwrap_or_default()
                    )
                };
                let (uid, replicas) = self.find(namespace, owner).await?.ok_or_else(not_found)?;
                owners.insert(uid, replicas);
            }
        }
        scale.replicas = owners.into_values().fold(0, i32::saturating_add);
        Ok(scale)
    }

    async fn find(&self, namespace: &str, owner: &OwnerReference) -> Result<Option<ControllerScale>, String> {
        let group = owner.api_version.split_once('/').map_or("", |(group, _)| group);
        let cached = match (group, owner.kind.as_str()) {
            ("", "ReplicationController") => {
                cached_scale(&self.replication_controllers, namespace, owner, |cached| {
                    cached.spec.as_ref()?.replicas
                })
            }
            ("apps", "StatefulSet") => {
                cached_scale(&self.stateful_sets, namespace, owner, |cached| cached.spec.given()?.replicas)
            }
            ("apps", "Deployment") => {
                cached_scale(&self.deployments, namespace, owner, |cached| cached.spec.given()?.replicas)
            }
            ("apps" | "extensions", "ReplicaSet") => self.replica_set_scale(namespace, owner),
            _ => return self.subresource_scale(namespace, owner).await,
        };

        // The pod's cache may be ahead of its owner's.
        match cached {
            None => Ok(self.subresource_scale(namespace, owner).await.unwrap_or_default()),
            found => Ok(found),
        }
    }

    /// Returns a ReplicaSet's scale, or the scale of its Deployment, so that sibling ReplicaSets are counted once.
    fn replica_set_scale(&self, namespace: &str, owner: &OwnerReference) -> Option<ControllerScale> {
        let set = cached_scale(&self.replica_sets, namespace, owner, |cached| cached.spec.given()?.replicas)?;
        let cached = self.replica_sets.get(&Key::new(namespace, &owner.name))?;
        match controller_of(cached.as_ref()).filter(|owner| owner.kind == "Deployment") {
            Some(owner) => {
                cached_scale(&self.deployments, namespace, owner, |cached| cached.spec.given()?.replicas)
            }
            None => Some(set),
        }
    }

    /// Reads the scale of a controller from its `scale` subresource.
    async fn subresource_scale(
        &self,
        namespace: &str,
        owner: &OwnerReference,
    ) -> Result<Option<ControllerScale>, String> {
        match self.scales.get(namespace, (&owner.api_version, &owner.kind), &owner.name).await {
            Ok((_, scale)) if scale.metadata.uid.as_ref() != Some(&owner.uid) => Ok(None),
            Ok((_, scale)) => {
                Ok(Some((owner.uid.clone(), scale.spec.and_then(|spec| spec.replicas).unwrap_or(0))))
            }
            Err(ScaleSubresourceError::NotFound(resource, _)) => {
                Err(format!("{resource} does not implement the scale subresource"))
            }
            Err(ScaleSubresourceError::Failed(why)) => Err(why),
        }
    }
}
