//! How many pods the owners of some pods want.

use crate::pods::Pod;
use crate::runner::{Informer, Informers, Key, Kind, controller_of};
use crate::scales::{NoScale, Scales};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::ReplicationController;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube_ctrl_informer::Field;
use std::collections::BTreeMap;
use std::sync::Arc;

/// What owners want.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Scale {
    /// The pods that they want together.
    pub(super) pods: i32,
    /// Whether some pods have no owner that could say so.
    pub(super) unmanaged: bool,
}

/// Where owners are looked up.
#[derive(Debug)]
pub(super) struct Owners {
    controllers: Informer<ReplicationController>,
    sets: Informer<ReplicaSet>,
    deployments: Informer<Deployment>,
    stateful: Informer<StatefulSet>,
    others: Scales,
}

/// An owner's uid and the pods that it wants.
type Owned = (String, i32);

fn found<K: Kind>(
    informer: &Informer<K>,
    namespace: &str,
    owner: &OwnerReference,
    replicas: impl Fn(&K) -> Option<i32>,
) -> Option<Owned> {
    let known = informer.get(&Key::new(namespace, &owner.name))?;
    let same = known.meta().uid.as_ref() == Some(&owner.uid);
    same.then(|| (owner.uid.clone(), replicas(&known).unwrap_or(1)))
}

impl Owners {
    pub(super) fn new(informers: &Arc<Informers>) -> Self {
        Self {
            controllers: informers.get(),
            sets: informers.get(),
            deployments: informers.get(),
            stateful: informers.get(),
            others: Scales::new(informers),
        }
    }

    /// The pods that the owners of these want; the error says of whom nobody can tell.
    pub(super) async fn scale(&self, pods: &[Arc<Pod>]) -> Result<Scale, String> {
        let (mut owners, mut scale) = (BTreeMap::new(), Scale::default());
        let mut seen = BTreeMap::new();
        for pod in pods {
            let Some(owner) = controller_of(pod.as_ref()) else {
                scale.unmanaged = true;
                continue;
            };
            if seen.insert(owner.uid.clone(), ()).is_none() {
                let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
                let none = || {
                    format!(
                        "found no controllers for pod {:?}",
                        pod.metadata.name.as_deref().unwrap_or_default()
                    )
                };
                let (uid, replicas) = self.find(namespace, owner).await?.ok_or_else(none)?;
                owners.insert(uid, replicas);
            }
        }
        scale.pods = owners.values().sum();
        Ok(scale)
    }

    async fn find(&self, namespace: &str, owner: &OwnerReference) -> Result<Option<Owned>, String> {
        let group = owner.api_version.split_once('/').map_or("", |(group, _)| group);
        match (group, owner.kind.as_str()) {
            ("", "ReplicationController") => {
                Ok(found(&self.controllers, namespace, owner, |known| known.spec.as_ref()?.replicas))
            }
            ("apps", "StatefulSet") => {
                Ok(found(&self.stateful, namespace, owner, |known| known.spec.given()?.replicas))
            }
            ("apps", "ReplicaSet") => Ok(self.set(namespace, owner)),
            _ => self.ask(namespace, owner).await,
        }
    }

    /// A set of a deployment has the size of the deployment, which it shares with its siblings.
    fn set(&self, namespace: &str, owner: &OwnerReference) -> Option<Owned> {
        let set = found(&self.sets, namespace, owner, |known| known.spec.given()?.replicas)?;
        let known = self.sets.get(&Key::new(namespace, &owner.name))?;
        match controller_of(known.as_ref()).filter(|owner| owner.kind == "Deployment") {
            Some(owner) => found(&self.deployments, namespace, owner, |known| known.spec.given()?.replicas),
            None => Some(set),
        }
    }

    /// Owners of other kinds tell it through their subresource `scale`, if they have one.
    async fn ask(&self, namespace: &str, owner: &OwnerReference) -> Result<Option<Owned>, String> {
        match self.others.get(namespace, (&owner.api_version, &owner.kind), &owner.name).await {
            Ok((_, scale)) if scale.metadata.uid.as_ref() != Some(&owner.uid) => Ok(None),
            Ok((_, scale)) => {
                Ok(Some((owner.uid.clone(), scale.spec.and_then(|spec| spec.replicas).unwrap_or(0))))
            }
            Err(NoScale::Missing(resource, _)) => {
                Err(format!("{resource} does not implement the scale subresource"))
            }
            Err(NoScale::Failed(why)) => Err(why),
        }
    }
}
