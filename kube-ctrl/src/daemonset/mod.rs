//! Runs a pod of each DaemonSet on every eligible node.
//!
//! Each pod is pinned to its node by node affinity and bound by the scheduler. The pods tolerate the node condition
//! taints.

mod backoff;
mod node;
mod plan;
mod pod;
mod rollout;
mod status;
#[cfg(test)]
mod tests;

use crate::claim::{self, BY_CONTROLLER, Claim};
use crate::pods::{self, Pod};
use crate::runner::{Change, Informer, Informers, Key, Plan, Reconcile, Wiring};
use crate::statefulset::owners_of_revision;
use crate::{Result, revisions};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet};
use k8s_openapi::api::core::v1::Node;
use kube_ctrl_informer::Field;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// The controller `daemonset-controller`.
#[derive(Debug)]
pub struct DaemonSetController {
    informers: Arc<Informers>,
    sets: Informer<DaemonSet>,
    pods: Informer<Pod>,
    revisions: Informer<ControllerRevision>,
    nodes: Informer<Node>,
    failures: backoff::Failures,
}

/// The observed state of one DaemonSet.
#[derive(Debug)]
pub struct View {
    set: Arc<DaemonSet>,
    pods: Claim<Pod>,
    revisions: Claim<ControllerRevision>,
    /// The revision that already has the name that the next one would get.
    namesake: Option<Arc<ControllerRevision>>,
    nodes: Vec<Arc<Node>>,
    /// How long failed pods stay before they are replaced, by uid.
    patience: HashMap<String, Duration>,
}

impl DaemonSetController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        let (pods, revisions): (Informer<Pod>, Informer<ControllerRevision>) =
            (informers.get(), informers.get());
        pods.index(BY_CONTROLLER, claim::controller_words);
        revisions.index(BY_CONTROLLER, claim::controller_words);
        Self {
            sets: informers.get(),
            nodes: informers.get(),
            informers: informers.clone(),
            failures: backoff::Failures::default(),
            pods,
            revisions,
        }
    }

    fn patience(&self, set: &DaemonSet, pods: &Claim<Pod>) -> HashMap<String, Duration> {
        let set = set.metadata.uid.as_deref().unwrap_or_default();
        let members = pods.members().into_iter();
        let failed = members.filter(|pod| pods::phase(pod) == "Failed" && !pods::is_terminating(pod));
        let left = |pod: Arc<Pod>| {
            let uid = pod.metadata.uid.clone()?;
            Some((uid.clone(), self.failures.left(set, pod::node(&pod)?, &uid)))
        };
        failed.filter_map(left).collect()
    }
}

/// The sets for which a changed node has become another place than it was: all of them, if the node is new or gone.
fn sets_of(sets: &Informer<DaemonSet>, change: &Change<Node>) -> Vec<Key> {
    let taints = |node: &Node| node.spec.as_ref().and_then(|spec| spec.taints.clone()).unwrap_or_default();
    let changes = |set: &DaemonSet| match (&change.old, &change.new) {
        (Some(old), Some(new)) => {
            let fit = node::Fit::of(set);
            fit.on(old) != fit.on(new)
        }
        _ => true,
    };
    match (&change.old, &change.new) {
        // What nodes tell of themselves, and often, is nothing to a set.
        (Some(old), Some(new))
            if old.metadata.labels == new.metadata.labels && taints(old) == taints(new) =>
        {
            Vec::new()
        }
        _ => sets.list().iter().filter(|set| changes(set)).map(|set| Key::of(set.as_ref())).collect(),
    }
}

impl Reconcile for DaemonSetController {
    type View = View;

    fn name(&self) -> &'static str {
        "daemonset-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<DaemonSet>();
        let sets = self.sets.clone();
        wiring.watch::<Pod>(move |change| claim::owners_of(&sets, change));
        let sets = self.sets.clone();
        wiring.watch::<ControllerRevision>(move |change| owners_of_revision(&sets, change));
        let sets = self.sets.clone();
        wiring.watch::<Node>(move |change| sets_of(&sets, change));
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let Some(set) = self.sets.get(key) else { return Ok(None) };
        let Some(spec) = set.spec.given() else { return Ok(None) };
        let pods = Claim::of(&self.informers, set.as_ref(), &self.pods, |_| true).await?;
        let revisions = Claim::of(&self.informers, set.as_ref(), &self.revisions, |_| true).await?;
        let collisions = set.status.as_ref().and_then(|status| status.collision_count);
        let (name, _) = revisions::name(set.as_ref(), &spec.template, collisions);
        let namesake = self.revisions.get(&Key::new(&key.namespace, name));
        let patience = self.patience(&set, &pods);
        let nodes = self.nodes.list();
        Ok(Some(View { patience, pods, revisions, namesake, nodes, set: set.clone() }))
    }

    fn plan(&self, view: &View, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn report(&self, view: &View, outcome: &Result<()>, now: Timestamp) -> Plan {
        status::report(view, outcome, now)
    }
}
