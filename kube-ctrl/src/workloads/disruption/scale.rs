//! Looks up the desired replicas of the controllers that own a PDB's pods.

use crate::objects::pods::Pod;
use crate::runner::{Informer, Informers, Key, TypedResource, controller_of};
use crate::workloads::scales::{ScaleClient, ScaleSubresourceError, api_group};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::ReplicationController;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::core::Status;
use kube_ctrl_informer::Field;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The total desired replicas of the controllers that own a PDB's pods.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ExpectedScale {
    /// The sum of the controllers' desired replicas.
    pub(super) replicas: i32,
    /// Whether any pod has no controller.
    pub(super) has_unmanaged: bool,
}

/// The reason why the scale of a pod's controller is unknown.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExpectedScaleError {
    /// The controller does not exist, or has been replaced by another object of the same name.
    #[error("found no controllers for pod {pod:?}")]
    ControllerNotFound { pod: String },
    /// The API server answered 404 for the controller's `scale` subresource.
    #[error("{group_resource} does not implement the scale subresource")]
    NotScalable { group_resource: String, source: Box<Status> },
    /// The `scale` subresource could not be read.
    #[error(transparent)]
    Subresource(ScaleSubresourceError),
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
struct ControllerScale {
    uid: String,
    replicas: i32,
}

impl ControllerScale {
    /// Takes the `spec.replicas` of a built-in workload, which defaults to 1.
    fn of_workload(owner: &OwnerReference, replicas: Option<i32>) -> Self {
        Self { uid: owner.uid.clone(), replicas: replicas.unwrap_or(1) }
    }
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

    /// Sums the desired replicas of these pods' controllers.
    pub(super) async fn expected_scale(
        &self,
        pods: &[Arc<Pod>],
    ) -> Result<ExpectedScale, ExpectedScaleError> {
        let mut has_unmanaged = false;
        let mut seen_owners = BTreeSet::new();
        // Several owners may resolve to one controller: the ReplicaSets of a Deployment do.
        let mut replicas_by_uid = BTreeMap::new();

        for pod in pods {
            let Some(owner) = controller_of(pod.as_ref()) else {
                has_unmanaged = true;
                continue;
            };
            if !seen_owners.insert(owner.uid.as_str()) {
                continue;
            }

            let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
            let Some(scale) = self.find(namespace, owner).await? else {
                let pod = pod.metadata.name.clone().unwrap_or_default();
                return Err(ExpectedScaleError::ControllerNotFound { pod });
            };
            replicas_by_uid.insert(scale.uid, scale.replicas);
        }

        let replicas = replicas_by_uid.into_values().fold(0, i32::saturating_add);
        Ok(ExpectedScale { replicas, has_unmanaged })
    }

    async fn find(
        &self,
        namespace: &str,
        owner: &OwnerReference,
    ) -> Result<Option<ControllerScale>, ExpectedScaleError> {
        let cached = match (api_group(&owner.api_version), owner.kind.as_str()) {
            ("", "ReplicationController") => self.replication_controller_scale(namespace, owner),
            ("apps", "StatefulSet") => self.stateful_set_scale(namespace, owner),
            ("apps", "Deployment") => self.deployment_scale(namespace, owner),
            ("apps" | "extensions", "ReplicaSet") => self.replica_set_scale(namespace, owner),
            _ => return self.subresource_scale(namespace, owner).await,
        };
        if cached.is_some() {
            return Ok(cached);
        }

        // The pod's cache may be ahead of its owner's. If the API server does not help either, the owner counts as
        // missing: these kinds all have the subresource, so a 404 must not be reported as its absence.
        match self.subresource_scale(namespace, owner).await {
            Ok(scale) => Ok(scale),
            Err(error) => {
                tracing::debug!(
                    namespace,
                    owner = owner.name.as_str(),
                    %error,
                    "failed to read the scale of an uncached controller, treating it as missing"
                );
                Ok(None)
            }
        }
    }

    fn replication_controller_scale(
        &self,
        namespace: &str,
        owner: &OwnerReference,
    ) -> Option<ControllerScale> {
        let controller = cached_owner(&self.replication_controllers, namespace, owner)?;
        Some(ControllerScale::of_workload(owner, controller.spec.as_ref().and_then(|spec| spec.replicas)))
    }

    fn stateful_set_scale(&self, namespace: &str, owner: &OwnerReference) -> Option<ControllerScale> {
        let set = cached_owner(&self.stateful_sets, namespace, owner)?;
        Some(ControllerScale::of_workload(owner, set.spec.given().and_then(|spec| spec.replicas)))
    }

    fn deployment_scale(&self, namespace: &str, owner: &OwnerReference) -> Option<ControllerScale> {
        let deployment = cached_owner(&self.deployments, namespace, owner)?;
        Some(ControllerScale::of_workload(owner, deployment.spec.given().and_then(|spec| spec.replicas)))
    }

    /// Returns a ReplicaSet's scale, or the scale of its Deployment, so that sibling ReplicaSets are counted once.
    fn replica_set_scale(&self, namespace: &str, owner: &OwnerReference) -> Option<ControllerScale> {
        let set = cached_owner(&self.replica_sets, namespace, owner)?;
        if let Some(set_owner) = controller_of(set.as_ref())
            && set_owner.kind == "Deployment"
        {
            return self.deployment_scale(namespace, set_owner);
        }
        Some(ControllerScale::of_workload(owner, set.spec.given().and_then(|spec| spec.replicas)))
    }

    /// Reads the scale of a controller from its `scale` subresource.
    async fn subresource_scale(
        &self,
        namespace: &str,
        owner: &OwnerReference,
    ) -> Result<Option<ControllerScale>, ExpectedScaleError> {
        let scale = match self.scales.get(namespace, &owner.api_version, &owner.kind, &owner.name).await {
            Ok((_resource, scale)) => scale,
            Err(ScaleSubresourceError::NotFound { group_resource, source }) => {
                return Err(ExpectedScaleError::NotScalable { group_resource, source });
            }
            Err(error) => return Err(ExpectedScaleError::Subresource(error)),
        };

        // Another object may have taken the owner's name.
        if scale.metadata.uid.as_ref() != Some(&owner.uid) {
            return Ok(None);
        }

        // Unlike a workload, a `Scale` omits `replicas` if it is zero.
        let replicas = scale.spec.and_then(|spec| spec.replicas).unwrap_or(0);
        Ok(Some(ControllerScale { uid: owner.uid.clone(), replicas }))
    }
}

/// Returns the cached object with an ownerReference's name and UID.
fn cached_owner<K: TypedResource>(
    informer: &Informer<K>,
    namespace: &str,
    owner: &OwnerReference,
) -> Option<Arc<K>> {
    let cached = informer.get(&Key::new(namespace, &owner.name));
    cached.filter(|object| object.meta().uid.as_ref() == Some(&owner.uid))
}
