//! Scrubs released PVs with the reclaim policy `Recycle`, using a recycler pod.

mod plan;
mod template;
#[cfg(test)]
mod tests;

pub(super) use plan::recyclable_source;

use super::find::phase;
use super::volume::reclaim_policy;
use crate::config::Config;
use crate::error::Result;
use crate::objects::pods::{self, Pod};
use crate::objects::storage::{self, BY_CLAIM, claim_of};
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{self as core, PersistentVolume, PersistentVolumeClaim};
use kube::api::Api;
use std::sync::Arc;
use template::DefaultedRecyclerTemplates;

/// The name prefix of recycler pods.
const RECYCLER_POD_PREFIX: &str = "recycler-for-";

/// Makes a released `hostPath` or NFS volume available again once the pod `recycler-for-VOLUME` has scrubbed it. A
/// failed pod is kept for its log; deleting it triggers another attempt.
#[derive(Debug)]
pub(crate) struct Recycler {
    informers: Arc<Informers>,
    volumes: Informer<PersistentVolume>,
    pods: Informer<Pod>,
    templates: DefaultedRecyclerTemplates,
}

/// A PV and the progress of its recycling.
#[derive(Debug)]
pub(crate) struct RecycleView {
    /// The PV, or `None` if it does not need recycling.
    volume: Option<Arc<PersistentVolume>>,
    /// The existing recycler pod, as a full object from the API server.
    pod: Option<core::Pod>,
    /// The scheduled, non-terminal pods that reference the PV's former PVC.
    users: Vec<String>,
}

impl Recycler {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        let templates = DefaultedRecyclerTemplates::new(&config.recycler_templates, &config.recycler_image);
        let pods = informers.get::<Pod>();
        pods.index(BY_CLAIM, storage::claim_index_values);
        Self { informers: informers.clone(), volumes: informers.get(), pods, templates }
    }

    /// Returns the pods that may still have the PV mounted. If a new PVC with the same name exists, its pods
    /// use another volume and are ignored.
    async fn pods_using_volume(&self, volume: &PersistentVolume) -> Result<Vec<String>> {
        let Some(claim) = claim_of(volume).map(storage::key_of) else { return Ok(Vec::new()) };
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.informers.client(), &claim.namespace);
        if claims.get_opt(&claim.name).await?.is_some() {
            return Ok(Vec::new());
        }
        let users = self.pods.by_index(BY_CLAIM, &claim.to_string()).into_iter();
        let users = users.filter(|pod| !pods::is_terminal(pod) && !pods::node_name(pod).is_empty());
        Ok(users.map(|pod| Key::of(pod.as_ref()).to_string()).collect())
    }
}

fn needs_recycling(volume: &PersistentVolume) -> bool {
    let is_released = matches!(phase(volume), "Released" | "Failed");
    let was_claimed = claim_of(volume).is_some_and(|claim| claim.uid.is_some());
    is_released && was_claimed && reclaim_policy(volume) == "Recycle" && recyclable_source(volume).is_some()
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
            let Some(pod) = change.latest() else { return Vec::new() };

            // This runs for every pod event, so nothing is allocated for a pod that is not a recycler.
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            let Some(volume) = name.strip_prefix(RECYCLER_POD_PREFIX) else { return Vec::new() };
            let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
            if !namespaces.iter().any(|candidate| candidate == namespace) {
                return Vec::new();
            }
            vec![Key::cluster(volume)]
        });
    }

    /// Reads the PV from the API server, since a stale cache could cause a rebound volume to be scrubbed.
    async fn observe(&self, key: &Key) -> Result<Option<RecycleView>> {
        let name = format!("{RECYCLER_POD_PREFIX}{}", key.name);
        let mut namespaces = self.templates.namespaces().into_iter();
        let existing_namespace =
            namespaces.find(|namespace| self.pods.get(&Key::new(namespace, &name)).is_some());

        // Every change of a PV ends up here, so the caches decide whether any request is needed.
        let may_need_recycling = self.volumes.get(key).is_some_and(|volume| needs_recycling(&volume));
        if existing_namespace.is_none() && !may_need_recycling {
            return Ok(None);
        }

        let client = self.informers.client();
        let volume =
            Api::<PersistentVolume>::all(client.clone()).get_opt(&key.name).await?.filter(needs_recycling);

        // A PV that needs no recycling has no template, but its finished pod must still be found and deleted.
        let template_namespace =
            volume.as_ref().and_then(|volume| self.templates.for_volume(volume).metadata.namespace.clone());
        let Some(namespace) = template_namespace.or(existing_namespace) else { return Ok(None) };
        let pod = Api::<core::Pod>::namespaced(client, &namespace).get_opt(&name).await?;
        let users = match &volume {
            Some(volume) => self.pods_using_volume(volume).await?,
            None => Vec::new(),
        };
        Ok(Some(RecycleView { volume: volume.map(Arc::new), pod, users }))
    }

    fn plan(&self, view: &RecycleView, _: Timestamp) -> Plan {
        plan::plan(view, &self.templates)
    }
}
