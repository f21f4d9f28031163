//! Evicts pods from nodes with `NoExecute` taints that they do not tolerate, or once their `tolerationSeconds` expire.

mod plan;
#[cfg(test)]
mod tests;

use crate::metrics::Tally;
use crate::pods::Pod;
use crate::pods::{self, BY_NODE};
use crate::runner::{Informer, Informers, Key, Look, Plan, Reconcile, Wiring};
use crate::{Clock, Config, Result};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

pub(crate) use plan::tolerates;

/// The controller `taint-eviction-controller`.
#[derive(Debug)]
pub struct TaintEvictionController {
    nodes: Informer<Node>,
    pods: Informer<Pod>,
    clock: Clock,
    /// Since when a pod has been running out of toleration, in [steady](Clock::steady) time: taints set by hand carry no time.
    since: Arc<Mutex<HashMap<Key, (String, Timestamp)>>>,
}

/// A pod on a tainted node.
#[derive(Debug)]
pub struct View {
    pod: Arc<Pod>,
    taints: Vec<Taint>,
    since: Timestamp,
}

impl TaintEvictionController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        let pods: Informer<Pod> = informers.get();
        pods.index(BY_NODE, pods::node_words);
        Self { nodes: informers.get(), pods, clock: config.clock, since: Arc::default() }
    }

    fn since(&self, key: &Key, pod: &Pod) -> Timestamp {
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let mut since = self.since.lock();
        match since.get(key) {
            Some((known, at)) if *known == uid => *at,
            _ => {
                let now = self.clock.steady();
                since.insert(key.clone(), (uid, now));
                now
            }
        }
    }
}

fn evicting(node: &Node) -> Vec<Taint> {
    let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    taints.filter(|taint| taint.effect == "NoExecute").cloned().collect()
}

impl Reconcile for TaintEvictionController {
    type View = View;

    fn name(&self) -> &'static str {
        "taint-eviction-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        let (nodes, since) = (self.nodes.clone(), self.since.clone());
        wiring.watch::<Pod>(move |change| {
            let Some(pod) = change.latest() else { return Vec::new() };
            let node = nodes.get(&Key::cluster(pods::node(pod)));
            let is_at_risk = node.is_some_and(|node| !evicting(&node).is_empty())
                || since.lock().contains_key(&Key::of(pod.as_ref()));
            let is_same = |(old, new): (&Arc<Pod>, &Arc<Pod>)| {
                old.metadata.uid == new.metadata.uid && old.spec == new.spec
            };
            let is_news = is_at_risk && !change.old.as_ref().zip(change.new.as_ref()).is_some_and(is_same);
            is_news.then(|| Key::of(pod.as_ref())).into_iter().collect()
        });
        let pods = self.pods.clone();
        wiring.watch::<Node>(move |change| {
            let before = change.old.as_ref().map(|node| evicting(node)).unwrap_or_default();
            let after = change.new.as_ref().map(|node| evicting(node)).unwrap_or_default();
            let name =
                change.latest().and_then(|node| node.metadata.name.clone()).filter(|_| before != after);
            let concerned = name.map(|name| pods.by_index(BY_NODE, &name)).unwrap_or_default();
            concerned.iter().map(|pod| Key::of(pod.as_ref())).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let concerned = |pod: &Arc<Pod>| !pods::is_terminating(pod) && !pods::is_terminal(pod);
        let pod = self.pods.get(key).filter(concerned);
        let node = pod.as_ref().and_then(|pod| self.nodes.get(&Key::cluster(pods::node(pod))));
        let taints = node.map(|node| evicting(&node)).unwrap_or_default();
        match pod.filter(|_| !taints.is_empty()) {
            Some(pod) => Ok(Some(View { since: self.clock.wall(self.since(key, &pod)), pod, taints })),
            None => {
                self.since.lock().remove(key);
                Ok(None)
            }
        }
    }

    fn plan(&self, view: &View, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn count(&self, view: &View, look: &Look<'_>) -> Vec<Tally> {
        if look.steps.deleted == 0 || look.outcome.is_err() {
            return Vec::new();
        }
        let late = plan::due(view).map(|at| {
            Tally::of("taint_eviction_controller_pod_deletion_duration_seconds", [], look.since(at))
        });
        [Tally::one("taint_eviction_controller_pod_deletions", [])].into_iter().chain(late).collect()
    }
}
