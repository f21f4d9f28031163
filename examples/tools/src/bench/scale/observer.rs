//! An admin client that watches all pods and nodes.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use tokio::time::Instant;

use super::client::SimulatedClient;
use super::objects::{PartialObject, SIMULATED_LABEL};
use super::reflector::{Reflector, ReflectorEvent};
use super::stats::{ClientStats, WatchDeliveryChecker};

/// The API path that lists the pods created by the load test.
pub(super) const PODS: &str = "/api/v1/pods?labelSelector=wave&";

#[derive(Default)]
pub(super) struct ObservedPodsAndNodes {
    /// The observed pods, by UID.
    pub(super) pods: HashMap<String, ObservedPod>,
    /// The number of ready or succeeded pods, keyed by the value of their `wave` label.
    done: HashMap<String, usize>,
    pub(super) watch_checker: WatchDeliveryChecker,
    pub(super) ready_nodes: HashSet<String>,
    /// The nodes that were stopped on purpose.
    pub(super) lost: HashSet<String>,
    /// How often a node that was not stopped became NotReady.
    pub(super) false_alarms: usize,
}

pub(super) struct ObservedPod {
    pub(super) revision: u64,
    /// The value of the pod's `wave` label, set only while the pod is ready or has succeeded.
    done: Option<String>,
    /// When the pod was first seen. Cleared once it is first ready or has succeeded.
    created: Option<Instant>,
}

impl ObservedPodsAndNodes {
    pub(super) fn done(&self, wave: &str) -> usize {
        self.done.get(wave).copied().unwrap_or_default()
    }

    fn apply(&mut self, pod: PartialObject, stats: &ClientStats) {
        let is_done = (pod.is_ready() || pod.has_succeeded()) && pod.metadata.deletion_timestamp.is_none();
        let mut created =
            self.remove(&pod.metadata.uid).map_or(Some(Instant::now()), |observed| observed.created);
        let revision = pod.metadata.revision();
        let done = is_done.then_some(pod.metadata.labels.wave);
        if let Some(wave) = &done {
            *self.done.entry(wave.clone()).or_default() += 1;
            stats.pod_startup_latencies.borrow_mut().extend(created.take().map(|created| created.elapsed()));
        }
        self.pods.insert(pod.metadata.uid, ObservedPod { revision, done, created });
    }

    fn remove(&mut self, uid: &str) -> Option<ObservedPod> {
        let observed = self.pods.remove(uid)?;
        observed
            .done
            .as_ref()
            .and_then(|wave| self.done.get_mut(wave))
            .into_iter()
            .for_each(|count| *count -= 1);
        Some(observed)
    }

    fn apply_node(&mut self, node: PartialObject) {
        if node.is_ready() {
            self.ready_nodes.insert(node.metadata.name);
        } else if self.ready_nodes.remove(&node.metadata.name) {
            self.false_alarms += usize::from(!self.lost.contains(&node.metadata.name));
        }
    }
}

pub(super) async fn watch_pods(client: Rc<SimulatedClient>, state: Rc<RefCell<ObservedPodsAndNodes>>) {
    let mut pods = Reflector::new(&client, PODS);
    loop {
        let event = pods.next().await;
        let mut state = state.borrow_mut();
        match event {
            ReflectorEvent::Listed(all, revision) => {
                state.watch_checker.record_list(revision);
                (state.pods, state.done) = Default::default();
                for pod in all {
                    state.apply(pod, &ClientStats::default());
                }
            }
            ReflectorEvent::Applied(pod) => {
                state.watch_checker.record_event(pod.metadata.revision());
                state.apply(pod, &client.stats);
            }
            ReflectorEvent::Deleted(pod) => _ = state.remove(&pod.metadata.uid),
        }
    }
}

pub(super) async fn watch_nodes(client: Rc<SimulatedClient>, state: Rc<RefCell<ObservedPodsAndNodes>>) {
    let mut nodes = Reflector::new(&client, format!("/api/v1/nodes?labelSelector={SIMULATED_LABEL}&"));
    loop {
        match nodes.next().await {
            ReflectorEvent::Listed(all, _) => {
                for node in all {
                    state.borrow_mut().apply_node(node);
                }
            }
            ReflectorEvent::Applied(node) | ReflectorEvent::Deleted(node) => {
                state.borrow_mut().apply_node(node)
            }
        }
    }
}
