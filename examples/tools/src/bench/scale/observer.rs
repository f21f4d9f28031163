//! An administrator who watches all pods and nodes.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use tokio::time::Instant;

use super::ledger::{Ledger, Trail};
use super::link::Link;
use super::objects::{Object, SIMULATED};
use super::reflector::{Reflector, Seen};

/// The pods of the load.
pub(super) const PODS: &str = "/api/v1/pods?labelSelector=wave&";

#[derive(Default)]
pub(super) struct World {
    /// By uid.
    pub(super) pods: HashMap<String, Known>,
    /// Pods that are ready or have succeeded, by wave.
    done: HashMap<String, usize>,
    pub(super) trail: Trail,
    pub(super) ready_nodes: HashSet<String>,
    /// The nodes that are stopped on purpose.
    pub(super) lost: HashSet<String>,
    /// How often another one has become NotReady.
    pub(super) false_alarms: usize,
}

pub(super) struct Known {
    pub(super) revision: u64,
    /// Its wave, while it is ready or has succeeded.
    done: Option<String>,
    /// Until it is so for the first time.
    created: Option<Instant>,
}

impl World {
    pub(super) fn done(&self, wave: &str) -> usize {
        self.done.get(wave).copied().unwrap_or_default()
    }

    fn apply(&mut self, pod: Object, ledger: &Ledger) {
        let is_done = (pod.is_ready() || pod.has_succeeded()) && pod.metadata.deletion_timestamp.is_none();
        let mut created = self.remove(&pod.metadata.uid).map_or(Some(Instant::now()), |known| known.created);
        let (revision, done) = (pod.metadata.revision(), is_done.then_some(pod.metadata.labels.wave));
        if let Some(wave) = &done {
            *self.done.entry(wave.clone()).or_default() += 1;
            ledger.starts.borrow_mut().extend(created.take().map(|created| created.elapsed()));
        }
        self.pods.insert(pod.metadata.uid, Known { revision, done, created });
    }

    fn remove(&mut self, uid: &str) -> Option<Known> {
        let known = self.pods.remove(uid)?;
        known
            .done
            .as_ref()
            .and_then(|wave| self.done.get_mut(wave))
            .into_iter()
            .for_each(|count| *count -= 1);
        Some(known)
    }

    fn node(&mut self, node: Object) {
        if node.is_ready() {
            self.ready_nodes.insert(node.metadata.name);
        } else if self.ready_nodes.remove(&node.metadata.name) {
            self.false_alarms += usize::from(!self.lost.contains(&node.metadata.name));
        }
    }
}

pub(super) async fn follow_pods(link: Rc<Link>, world: Rc<RefCell<World>>) {
    let mut pods = Reflector::new(&link, PODS);
    loop {
        let seen = pods.next().await;
        let mut world = world.borrow_mut();
        match seen {
            Seen::Listed(all, revision) => {
                world.trail.list(revision);
                (world.pods, world.done) = Default::default();
                all.into_iter().for_each(|pod| world.apply(pod, &Ledger::default()));
            }
            Seen::Applied(pod) => {
                world.trail.event(pod.metadata.revision());
                world.apply(pod, &link.ledger);
            }
            Seen::Deleted(pod) => _ = world.remove(&pod.metadata.uid),
        }
    }
}

pub(super) async fn follow_nodes(link: Rc<Link>, world: Rc<RefCell<World>>) {
    let mut nodes = Reflector::new(&link, format!("/api/v1/nodes?labelSelector={SIMULATED}&"));
    loop {
        match nodes.next().await {
            Seen::Listed(all, _) => all.into_iter().for_each(|node| world.borrow_mut().node(node)),
            Seen::Applied(node) | Seen::Deleted(node) => world.borrow_mut().node(node),
        }
    }
}
