//! Attaches CSI volumes to the nodes whose pods use them, and detaches them once they are unused.
//!
//! The controller creates a `VolumeAttachment`, which the driver's external attacher fulfils. It creates none if the
//! `CSIDriver` requires no attach, or if the node's kubelet attaches volumes itself. The node's status lists the
//! attached volumes, so that the kubelet may mount them. A volume is removed from that list before it is detached, in a
//! write that fails if the kubelet has started to use the volume meanwhile. A volume that the kubelet still has mounted
//! stays attached, unless the node is out of service, or is not ready and no pod has needed the volume there for six
//! minutes (force detach).

mod metrics;
mod plan;
#[cfg(test)]
mod tests;

use crate::Clock;
use crate::config::Config;
use crate::error::Result;
use crate::metrics::MetricSample;
use crate::objects::metadata::annotation;
use crate::objects::pods::{self, BY_NODE, Pod};
use crate::objects::storage::{self, BY_CLAIM};
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, ReconcileSummary, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// The node annotation by which the kubelet delegates attach and detach to this controller.
const CONTROLLER_MANAGED_ANNOTATION: &str = "volumes.kubernetes.io/controller-managed-attach-detach";
/// The node annotation that keeps the volumes of terminated pods attached.
const KEEP_TERMINATED_ANNOTATION: &str = "volumes.kubernetes.io/keep-terminated-pod-volumes";
/// The name of the index of `VolumeAttachment`s by node.
const NODE_INDEX: &str = "node";
/// The name of the index of `VolumeAttachment`s by PV.
const VOLUME_INDEX: &str = "volume";

/// The `attachdetach-controller`, which manages the `VolumeAttachment`s of each node.
#[derive(Debug)]
pub(crate) struct AttachDetachController {
    nodes: Informer<Node>,
    pods: Informer<Pod>,
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
    drivers: Informer<CSIDriver>,
    attachments: Informer<VolumeAttachment>,
    clock: Clock,
    force_detach_timeout: Option<Duration>,
    node_states: Mutex<HashMap<String, NodeAttachState>>,
}

/// Per-node state kept between reconciles.
#[derive(Clone, Debug, Default)]
struct NodeAttachState {
    /// The time since which no pod has needed each attachment, by `VolumeAttachment` name.
    detach_requested_at: BTreeMap<String, Timestamp>,
    /// The UIDs of the pods that last needed each attachment. They still do after their claim or PV is deleted.
    users: BTreeMap<String, BTreeSet<Option<String>>>,
    /// The messages of attach failures already reported as Events.
    reported: BTreeSet<String>,
}

/// A node with its actual and desired volume attachments.
#[derive(Debug)]
pub(crate) struct AttachDetachReconcileInput {
    name: String,
    node: Option<Arc<Node>>,
    /// The desired attachments, by `VolumeAttachment` name.
    desired: BTreeMap<String, DesiredAttachment>,
    actual: Vec<ActualAttachment>,
    /// The attach failures not yet reported as Events.
    new_failures: Vec<plan::AttachFailure>,
    /// The time after which a mounted volume is force-detached if the node is not ready.
    force_detach_timeout: Option<Duration>,
}

/// A volume that pods on the node need attached.
#[derive(Debug)]
struct DesiredAttachment {
    volume: Arc<PersistentVolume>,
    pods: Vec<Arc<Pod>>,
    /// Set if the volume forbids multi-attach and is attached to another node. Holds the pods that use it on
    /// other nodes, possibly none.
    multi_attach_conflict: Option<Vec<Arc<Pod>>>,
}

/// An existing `VolumeAttachment` of the node, with its PV.
#[derive(Debug)]
struct ActualAttachment {
    attachment: Arc<VolumeAttachment>,
    volume: Option<Arc<PersistentVolume>>,
    /// The time since which no pod on the node has needed the attachment.
    detach_requested_at: Option<Timestamp>,
}

impl AttachDetachController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        let pods: Informer<Pod> = informers.get();
        let attachments: Informer<VolumeAttachment> = informers.get();
        pods.index(BY_NODE, pods::node_index_keys);
        pods.index(BY_CLAIM, storage::claim_index_values);
        attachments.index(NODE_INDEX, |attachment| vec![attachment.spec.node_name.clone()]);
        attachments.index(VOLUME_INDEX, |attachment| {
            attachment.spec.source.persistent_volume_name.iter().cloned().collect()
        });
        Self {
            nodes: informers.get(),
            pods,
            claims: informers.get(),
            volumes: informers.get(),
            drivers: informers.get(),
            attachments,
            clock: config.clock,
            force_detach_timeout: config.force_detach_after,
            node_states: Mutex::default(),
        }
    }

    /// Returns the PV bound to a PVC.
    fn bound_volume(&self, claim: &Key) -> Option<Arc<PersistentVolume>> {
        let claim = self.claims.get(claim)?;
        let volume = self.volumes.get(&Key::cluster(claim.spec.as_ref()?.volume_name.as_deref()?))?;

        // The binding is complete only once the PV refers back to this very PVC.
        let is_bound = storage::claim_of(&volume).is_some_and(|owner| owner.uid == claim.metadata.uid);
        if is_bound { Some(volume) } else { None }
    }

    /// Returns the PV bound to a PVC, if its CSI driver requires an attach.
    fn attachable_volume(&self, claim: &Key) -> Option<Arc<PersistentVolume>> {
        self.bound_volume(claim).filter(|volume| self.requires_attach(volume))
    }

    fn requires_attach(&self, volume: &PersistentVolume) -> bool {
        let Some(source) = volume.spec.as_ref().and_then(|spec| spec.csi.as_ref()) else { return false };
        let driver = self.drivers.get(&Key::cluster(&source.driver));
        driver.is_none_or(|driver| driver.spec.attach_required != Some(false))
    }

    /// Adds the pods that need each attachment now, and forgets those that have ended.
    fn update_users(
        &self,
        node: &str,
        desired: &BTreeMap<String, DesiredAttachment>,
        state: &mut NodeAttachState,
    ) {
        if !state.users.is_empty() {
            let pods = self.pods.by_index(BY_NODE, node);
            let live: BTreeSet<_> = pods
                .iter()
                .filter(|pod| !plan::is_pod_terminated(pod))
                .map(|pod| pod.metadata.uid.clone())
                .collect();
            state.users.retain(|_, users| !users.is_disjoint(&live));
        }

        for (name, attachment) in desired {
            let users = attachment.pods.iter().map(|pod| pod.metadata.uid.clone());
            state.users.insert(name.clone(), users.collect());
        }
    }

    fn desired_attachments(&self, node: &Node, name: &str) -> BTreeMap<String, DesiredAttachment> {
        let mut desired = BTreeMap::<String, DesiredAttachment>::new();
        if annotation(&node.metadata, CONTROLLER_MANAGED_ANNOTATION) != Some("true") {
            return desired;
        }

        let keeps_terminated = annotation(&node.metadata, KEEP_TERMINATED_ANNOTATION) == Some("true");
        for pod in self.pods.by_index(BY_NODE, name) {
            if plan::is_pod_terminated(&pod) && !keeps_terminated {
                continue;
            }

            for volume in storage::claims_of(&pod).filter_map(|claim| self.attachable_volume(&claim.key)) {
                let Some(attachment) = plan::attachment_name(&volume, name) else { continue };
                let multi_attach_conflict = self.find_multi_attach_conflict(&volume, name);
                let entry = desired.entry(attachment).or_insert(DesiredAttachment {
                    volume,
                    pods: Vec::new(),
                    multi_attach_conflict,
                });
                entry.pods.push(pod.clone());
            }
        }
        desired
    }

    /// Detects a multi-attach conflict. If an exclusive volume is attached to another node, returns the pods
    /// that use it on other nodes.
    fn find_multi_attach_conflict(&self, volume: &PersistentVolume, node: &str) -> Option<Vec<Arc<Pod>>> {
        if plan::is_multi_attach_allowed(volume) {
            return None;
        }
        let attachments = self.attachments.by_index(VOLUME_INDEX, volume.metadata.name.as_deref()?);
        if attachments.iter().all(|attachment| attachment.spec.node_name == node) {
            return None;
        }

        let Some(claim) = storage::claim_of(volume).map(storage::key_of) else { return Some(Vec::new()) };
        let mut users = self.pods.by_index(BY_CLAIM, &claim.to_string());
        users.retain(|pod| !pods::node_name(pod).is_empty() && pods::node_name(pod) != node);
        Some(users)
    }

    /// Returns the node's `VolumeAttachment`s, and records since when no pod has needed each of them.
    fn actual_attachments(
        &self,
        node: &str,
        desired: &BTreeMap<String, DesiredAttachment>,
        state: &mut NodeAttachState,
    ) -> Vec<ActualAttachment> {
        // Force detach is timed on the steady clock, so that a step of the wall clock does not cause one.
        let now = self.clock.steady();
        let before = std::mem::take(&mut state.detach_requested_at);

        let mut actual = Vec::new();
        for attachment in self.attachments.by_index(NODE_INDEX, node) {
            let name = attachment.metadata.name.clone().unwrap_or_default();
            let volume = attached_volume(&self.volumes, &attachment);

            let is_attachable = volume.as_ref().is_none_or(|volume| self.requires_attach(volume));
            let is_needed = desired.contains_key(&name) || (is_attachable && state.users.contains_key(&name));
            let mut detach_requested_at = None;
            if !is_needed {
                let since = before.get(&name).copied().unwrap_or(now);
                state.detach_requested_at.insert(name, since);
                detach_requested_at = Some(self.clock.wall(since));
            }
            actual.push(ActualAttachment { attachment, volume, detach_requested_at });
        }
        actual
    }
}

fn attached_volume(
    volumes: &Informer<PersistentVolume>,
    attachment: &VolumeAttachment,
) -> Option<Arc<PersistentVolume>> {
    volumes.get(&Key::cluster(attachment.spec.source.persistent_volume_name.as_ref()?))
}

/// Returns the keys of the nodes on which a pod uses a PVC.
fn nodes_using_claim(pods: &Informer<Pod>, claim: &Key) -> Vec<Key> {
    let users = pods.by_index(BY_CLAIM, &claim.to_string());
    users.iter().map(|pod| pods::node_name(pod)).filter(|node| !node.is_empty()).map(Key::cluster).collect()
}

fn nodes_using_volume(pods: &Informer<Pod>, volume: &PersistentVolume) -> Vec<Key> {
    match storage::claim_of(volume) {
        Some(claim) => nodes_using_claim(pods, &storage::key_of(claim)),
        None => Vec::new(),
    }
}

impl Reconcile for AttachDetachController {
    type View = AttachDetachReconcileInput;

    fn name(&self) -> &'static str {
        "attachdetach-controller"
    }

    /// Uses a single worker, so that an exclusive volume is never attached to two nodes concurrently.
    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Node>();
        wiring.watch::<Pod>(|change| {
            let with_claims = change.versions().filter(|pod| storage::claims_of(pod).next().is_some());
            with_claims
                .filter(|pod| !pods::node_name(pod).is_empty())
                .map(|pod| Key::cluster(pods::node_name(pod)))
                .collect()
        });

        let pods = self.pods.clone();
        wiring.watch::<PersistentVolumeClaim>(move |change| {
            change.latest().map_or_default(|claim| nodes_using_claim(&pods, &Key::of(claim.as_ref())))
        });

        let pods = self.pods.clone();
        wiring.watch::<PersistentVolume>(move |change| {
            change.latest().map_or_default(|volume| nodes_using_volume(&pods, volume))
        });

        let pods = self.pods.clone();
        let volumes = self.volumes.clone();
        wiring.watch::<VolumeAttachment>(move |change| {
            let Some(attachment) = change.latest() else { return Vec::new() };

            // Pods on other nodes may be waiting for the volume to be detached.
            let mut nodes = attached_volume(&volumes, attachment)
                .map_or_default(|volume| nodes_using_volume(&pods, &volume));
            nodes.push(Key::cluster(&attachment.spec.node_name));
            nodes
        });

        let nodes = self.nodes.clone();
        wiring.watch::<CSIDriver>(move |_| nodes.list().iter().map(|node| Key::of(node.as_ref())).collect());
    }

    async fn observe(&self, key: &Key) -> Result<Option<AttachDetachReconcileInput>> {
        let name = key.name.clone();
        let node = self.nodes.get(key);
        let desired = node.as_ref().map(|node| self.desired_attachments(node, &name)).unwrap_or_default();

        let mut state = self.node_states.lock().remove(&name).unwrap_or_default();
        if node.is_none() {
            state.users.clear();
        }
        self.update_users(&name, &desired, &mut state);

        let actual = self.actual_attachments(&name, &desired, &mut state);

        // Each failure gets one Event for as long as it lasts.
        let mut new_failures = plan::attach_failures(&desired, &actual);
        let messages: BTreeSet<String> = new_failures.iter().map(|failure| failure.message.clone()).collect();
        new_failures.retain(|failure| !state.reported.contains(&failure.message));
        state.reported = messages;

        if !actual.is_empty() || !state.reported.is_empty() {
            self.node_states.lock().insert(name.clone(), state);
        }
        Ok(Some(AttachDetachReconcileInput {
            name,
            node,
            desired,
            actual,
            new_failures,
            force_detach_timeout: self.force_detach_timeout,
        }))
    }

    fn plan(&self, view: &AttachDetachReconcileInput, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn count(
        &self,
        view: &AttachDetachReconcileInput,
        reconciliation: &ReconcileSummary<'_>,
    ) -> Vec<MetricSample> {
        if reconciliation.outcome.is_err() {
            return Vec::new();
        }

        let reasons = plan::force_detach_reasons(view, reconciliation.now);
        let name = "attach_detach_controller_attachdetach_controller_forced_detaches";
        reasons.into_iter().map(|reason| MetricSample::one(name, [("reason", reason)])).collect()
    }

    fn measure(&self) -> Vec<MetricSample> {
        self.volume_gauges()
    }
}
