//! Empties released volumes whose reclaim policy is `Recycle`, by a pod.

mod plan;
mod template;
#[cfg(test)]
mod tests;

pub(super) use plan::source;
pub use template::RecyclerTemplates;

use super::find::phase;
use super::volume::policy;
use crate::pods::{self, Pod};
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring};
use crate::storage::{self, BY_CLAIM, claim_of};
use crate::{Config, Result};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{self as core, PersistentVolume, PersistentVolumeClaim};
use kube::api::Api;
use std::sync::Arc;
use template::Templates;

/// What upstream's recycler runs in.
pub(crate) const RECYCLER_IMAGE: &str = "registry.k8s.io/build-image/debian-base:bookworm-v1.0.4";
/// What the names of the pods begin with.
const PREFIX: &str = "recycler-for-";

/// Makes a released `hostPath` or NFS volume available again once the pod `recycler-for-VOLUME` has scrubbed it. A
/// failed pod is kept for its log; deleting it triggers another attempt.
#[derive(Debug)]
pub struct Recycler {
    informers: Arc<Informers>,
    volumes: Informer<PersistentVolume>,
    pods: Informer<Pod>,
    templates: Templates,
}

/// A PV and the progress of its recycling.
#[derive(Debug)]
pub struct RecycleView {
    /// `None`: there is nothing to empty.
    volume: Option<Arc<PersistentVolume>>,
    /// The pod that has the recycler's name, whole.
    pod: Option<core::Pod>,
    /// Pods that have not ended and name the claim that the volume was for.
    users: Vec<String>,
}

impl Recycler {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        let templates = Templates::new(&config.recycler_templates, &config.recycler_image);
        let pods = informers.get::<Pod>();
        pods.index(BY_CLAIM, storage::claim_words);
        Self { informers: informers.clone(), volumes: informers.get(), pods, templates }
    }

    /// Those who may still have the volume mounted. A new claim of the same name that is on another volume has users of its own.
    async fn users(&self, volume: &PersistentVolume) -> Result<Vec<String>> {
        let Some(claim) = claim_of(volume).map(storage::key_of) else { return Ok(Vec::new()) };
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.informers.client(), &claim.namespace);
        if claims.get_opt(&claim.name).await?.is_some() {
            return Ok(Vec::new());
        }
        let users = self.pods.by_index(BY_CLAIM, &claim.to_string()).into_iter();
        let users = users.filter(|pod| !pods::is_terminal(pod) && !pods::node(pod).is_empty());
        Ok(users.map(|pod| Key::of(pod.as_ref()).to_string()).collect())
    }
}

fn is_due(volume: &PersistentVolume) -> bool {
    let is_released = matches!(phase(volume), "Released" | "Failed");
    let was_claimed = claim_of(volume).is_some_and(|claim| claim.uid.is_some());
    is_released && was_claimed && policy(volume) == "Recycle" && source(volume).is_some()
}

impl Reconcile for Recycler {
    type View = RecycleView;

    fn name(&self) -> &'static str {
        "persistentvolume-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<PersistentVolume>();
        let namespaces = self.templates.namespaces();
        wiring.watch::<Pod>(move |change| {
            let pod = change
                .latest()
                .filter(|pod| pod.metadata.namespace.as_ref().is_some_and(|it| namespaces.contains(it)));
            let volume = pod.and_then(|pod| pod.metadata.name.as_deref()?.strip_prefix(PREFIX));
            volume.map(Key::cluster).into_iter().collect()
        });
    }

    /// Asks the API: a cache that is behind would have a volume emptied that is somebody's again.
    async fn observe(&self, key: &Key) -> Result<Option<RecycleView>> {
        let name = format!("{PREFIX}{}", key.name);
        let mut namespaces = self.templates.namespaces().into_iter();
        let known = namespaces.find(|namespace| self.pods.get(&Key::new(namespace, &name)).is_some());
        if known.is_none() && !self.volumes.get(key).is_some_and(|volume| is_due(&volume)) {
            return Ok(None);
        }
        let client = self.informers.client();
        let volume = Api::<PersistentVolume>::all(client.clone()).get_opt(&key.name).await?.filter(is_due);
        let wanted = volume.as_ref().and_then(|volume| self.templates.of(volume).metadata.namespace.clone());
        let Some(namespace) = wanted.or(known) else { return Ok(None) };
        let pod = Api::<core::Pod>::namespaced(client, &namespace).get_opt(&name).await?;
        let users = match &volume {
            Some(volume) => self.users(volume).await?,
            None => Vec::new(),
        };
        Ok(Some(RecycleView { volume: volume.map(Arc::new), pod, users }))
    }

    fn plan(&self, view: &RecycleView, _: Timestamp) -> Plan {
        plan::plan(view, &self.templates)
    }
}
