//! Attaches CSI volumes to the nodes whose pods use them, and detaches them once they are unused.
//!
//! The controller creates a `VolumeAttachment`, which the driver's external attacher fulfils. It creates none if the
//! `CSIDriver` requires no attach, or if the node's kubelet attaches volumes itself. The node's status lists the
//! attached volumes, so that the kubelet may mount them. A volume is removed from that list before it is detached, in a
//! write that fails if the kubelet has started to use the volume meanwhile. A volume that the kubelet still has mounted
//! stays attached, unless the node is out of service, or is not ready and no pod has needed the volume there for six
//! minutes (force detach).

mod levels;
mod plan;
#[cfg(test)]
mod tests;

use crate::metrics::Tally;
use crate::pods::Pod;
use crate::pods::{self, BY_NODE};
use crate::runner::{Informer, Informers, Key, Look, Plan, Reconcile, Wiring};
use crate::storage::{self, BY_CLAIM, annotation};
use crate::{Clock, Config, Result};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// On a node: its agent leaves attaching to this controller.
const MANAGED: &str = "volumes.kubernetes.io/controller-managed-attach-detach";
/// How long a node that is not ready may keep what it has mounted, by default.
pub(crate) const PATIENCE: Duration = Duration::from_mins(6);
/// On a node: what ended pods have used stays attached.
const KEEP_TERMINATED: &str = "volumes.kubernetes.io/keep-terminated-pod-volumes";
/// The index of attachments by node.
const ON_NODE: &str = "node";
/// The index of attachments by volume.
const OF_VOLUME: &str = "volume";

/// The controller `attachdetach-controller`.
#[derive(Debug)]
pub struct AttachDetachController {
    nodes: Informer<Node>,
    pods: Informer<Pod>,
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
    drivers: Informer<CSIDriver>,
    attachments: Informer<VolumeAttachment>,
    clock: Clock,
    patience: Option<Duration>,
    memory: Mutex<HashMap<String, Memory>>,
}

/// What is remembered of a node.
#[derive(Clone, Debug, Default)]
struct Memory {
    /// Since when each attachment has not been wanted.
    unwanted: BTreeMap<String, Timestamp>,
    /// The problems that have been told.
    told: BTreeSet<String>,
}

/// A node with its actual and desired volume attachments.
#[derive(Debug)]
pub struct View {
    name: String,
    node: Option<Arc<Node>>,
    /// By the names that their attachments have.
    wanted: BTreeMap<String, Wanted>,
    present: Vec<Present>,
    /// The problems that have not been told yet.
    news: Vec<plan::Problem>,
    /// How long the node may keep what it has mounted while it is not ready.
    patience: Option<Duration>,
}

/// A volume that pods of the node use.
#[derive(Debug)]
struct Wanted {
    volume: Arc<PersistentVolume>,
    pods: Vec<Arc<Pod>>,
    /// The pods that keep it on other nodes, if it can be on one only and is on another one; the list may be empty.
    taken: Option<Vec<Arc<Pod>>>,
}

/// An attachment that exists.
#[derive(Debug)]
struct Present {
    attachment: Arc<VolumeAttachment>,
    volume: Option<Arc<PersistentVolume>>,
    /// Since when nobody wants it.
    unwanted: Option<Timestamp>,
}

impl AttachDetachController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>, clock: Clock) -> Self {
        let (pods, attachments): (Informer<Pod>, Informer<VolumeAttachment>) =
            (informers.get(), informers.get());
        pods.index(BY_NODE, pods::node_words);
        pods.index(BY_CLAIM, storage::claim_words);
        attachments.index(ON_NODE, |attachment| vec![attachment.spec.node_name.clone()]);
        attachments.index(OF_VOLUME, |attachment| {
            attachment.spec.source.persistent_volume_name.iter().cloned().collect()
        });
        Self {
            nodes: informers.get(),
            pods,
            claims: informers.get(),
            volumes: informers.get(),
            drivers: informers.get(),
            attachments,
            clock,
            patience: Some(PATIENCE),
            memory: Mutex::default(),
        }
    }

    /// Creates the attach/detach controller with the clock and the force-detach timeout of `config`.
    pub fn configured(informers: &Arc<Informers>, config: &Config) -> Self {
        Self { patience: config.force_detach_after, ..Self::new(informers, config.clock) }
    }

    /// The volume behind a claim of a pod, if it is bound.
    fn bound(&self, claim: &Key) -> Option<Arc<PersistentVolume>> {
        let claim = self.claims.get(claim)?;
        let volume = self.volumes.get(&Key::cluster(claim.spec.as_ref()?.volume_name.as_deref()?))?;
        let is_ours = storage::claim_of(&volume).is_some_and(|owner| owner.uid == claim.metadata.uid);
        is_ours.then_some(volume)
    }

    /// The same, if it has to be attached.
    fn volume(&self, claim: &Key) -> Option<Arc<PersistentVolume>> {
        let volume = self.bound(claim)?;
        let driver = self.drivers.get(&Key::cluster(&volume.spec.as_ref()?.csi.as_ref()?.driver));
        let attaches = driver.is_none_or(|driver| driver.spec.attach_required != Some(false));
        attaches.then_some(volume)
    }

    fn wanted(&self, node: &Node, name: &str) -> BTreeMap<String, Wanted> {
        let mut wanted = BTreeMap::<String, Wanted>::new();
        if annotation(&node.metadata, MANAGED) != Some("true") {
            return wanted;
        }
        let keeps = annotation(&node.metadata, KEEP_TERMINATED) == Some("true");
        for pod in self.pods.by_index(BY_NODE, name).iter().filter(|pod| keeps || !plan::is_over(pod)) {
            for volume in storage::claims_of(pod).filter_map(|(claim, _)| self.volume(&claim)) {
                let Some(attachment) = plan::name(&volume, name) else { continue };
                let taken = self.taken(&volume, name);
                let known = wanted.entry(attachment).or_insert(Wanted { volume, pods: Vec::new(), taken });
                known.pods.push(pod.clone());
            }
        }
        wanted
    }

    /// Who keeps a volume on other nodes, if that keeps it from this one.
    fn taken(&self, volume: &PersistentVolume, node: &str) -> Option<Vec<Arc<Pod>>> {
        if plan::is_for_many(volume) {
            return None;
        }
        let attachments = self.attachments.by_index(OF_VOLUME, volume.metadata.name.as_deref()?);
        attachments.iter().find(|attachment| attachment.spec.node_name != node)?;
        let users = storage::claim_of(volume).map(storage::key_of).map(|claim| claim.to_string());
        let users = users.map(|claim| self.pods.by_index(BY_CLAIM, &claim)).unwrap_or_default();
        let elsewhere = |pod: &Arc<Pod>| !pods::node(pod).is_empty() && pods::node(pod) != node;
        Some(users.into_iter().filter(elsewhere).collect())
    }

    /// What is attached, with the time since when nobody wants it.
    fn present(&self, node: &str, wanted: &BTreeMap<String, Wanted>, memory: &mut Memory) -> Vec<Present> {
        let (now, before) = (self.clock.steady(), std::mem::take(&mut memory.unwanted));
        let present = self.attachments.by_index(ON_NODE, node).into_iter().map(|attachment| {
            let name = attachment.metadata.name.clone().unwrap_or_default();
            let volume = attachment.spec.source.persistent_volume_name.as_ref();
            let volume = volume.and_then(|volume| self.volumes.get(&Key::cluster(volume)));
            let unwanted = (!wanted.contains_key(&name)).then(|| before.get(&name).copied().unwrap_or(now));
            memory.unwanted.extend(unwanted.map(|since| (name, since)));
            Present { attachment, volume, unwanted: unwanted.map(|since| self.clock.wall(since)) }
        });
        present.collect()
    }
}

impl Reconcile for AttachDetachController {
    type View = View;

    fn name(&self) -> &'static str {
        "attachdetach-controller"
    }

    /// One, or else two nodes could be given a volume that only one may have.
    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Node>();
        wiring.watch::<Pod>(|change| {
            let stored = change.versions().filter(|pod| storage::claims_of(pod).next().is_some());
            stored
                .filter(|pod| !pods::node(pod).is_empty())
                .map(|pod| Key::cluster(pods::node(pod)))
                .collect()
        });
        let pods = self.pods.clone();
        let users = move |claim: Key| {
            let users = pods.by_index(BY_CLAIM, &claim.to_string()).into_iter();
            users
                .filter(|pod| !pods::node(pod).is_empty())
                .map(|pod| Key::cluster(pods::node(&pod)))
                .collect()
        };
        let of_claim = users.clone();
        wiring.watch::<PersistentVolumeClaim>(move |change| {
            change.latest().map(|claim| of_claim(Key::of(claim.as_ref()))).unwrap_or_default()
        });
        let of_volume = users.clone();
        wiring.watch::<PersistentVolume>(move |change| {
            let claim = change.latest().and_then(|volume| storage::claim_of(volume).map(storage::key_of));
            claim.map(&of_volume).unwrap_or_default()
        });
        let volumes = self.volumes.clone();
        wiring.watch::<VolumeAttachment>(move |change| {
            let Some(attachment) = change.latest() else { return Vec::new() };
            let volume = attachment.spec.source.persistent_volume_name.as_ref();
            let volume = volume.and_then(|volume| volumes.get(&Key::cluster(volume)));
            let claim = volume.and_then(|volume| storage::claim_of(&volume).map(storage::key_of));
            // Another node may have waited for it.
            let waiting: Vec<Key> = claim.map(&users).unwrap_or_default();
            waiting.into_iter().chain([Key::cluster(&attachment.spec.node_name)]).collect()
        });
        let nodes = self.nodes.clone();
        wiring.watch::<CSIDriver>(move |_| nodes.list().iter().map(|node| Key::of(node.as_ref())).collect());
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let (name, node) = (key.name.clone(), self.nodes.get(key));
        let wanted = node.as_ref().map(|node| self.wanted(node, &name)).unwrap_or_default();
        let mut memory = self.memory.lock().remove(&name).unwrap_or_default();
        let present = self.present(&name, &wanted, &mut memory);
        let mut news = plan::problems(&wanted, &present);
        let told: BTreeSet<String> = news.iter().map(|problem| problem.message.clone()).collect();
        news.retain(|problem| !memory.told.contains(&problem.message));
        memory.told = told;
        if !present.is_empty() || !memory.told.is_empty() {
            self.memory.lock().insert(name.clone(), memory);
        }
        Ok(Some(View { name, node, wanted, present, news, patience: self.patience }))
    }

    fn plan(&self, view: &View, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn count(&self, view: &View, look: &Look<'_>) -> Vec<Tally> {
        let reasons = if look.outcome.is_ok() { plan::forced(view, look.now) } else { Vec::new() };
        let name = "attach_detach_controller_attachdetach_controller_forced_detaches";
        reasons.into_iter().map(|reason| Tally::one(name, [("reason", reason)])).collect()
    }

    fn measure(&self) -> Vec<Tally> {
        self.levels()
    }
}
