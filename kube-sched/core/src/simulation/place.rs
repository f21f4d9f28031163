//! Places and removes pods.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;

use super::control_plane::SimulationExt;
use super::transaction::{PluginState, Undo};
use super::{Placement, Simulation};
use crate::{Decision, Error, Phase, PodInfo};

/// The most cycles for one pod, and the most passes over a list of pods. Each must have changed the cluster.
const MAX_ROUNDS: usize = 64;
/// The most steps of the controllers after one change. An ordered StatefulSet takes one for each pod.
const MAX_RECONCILES: usize = 10_000;

/// The pods that one operation has placed and deleted so far, and those that it has yet to place.
#[derive(Default)]
pub(super) struct Moves {
    pub(super) queue: Vec<Arc<PodInfo>>,
    /// The latest result of each pod, by key.
    pub(super) placements: BTreeMap<Arc<str>, Placement>,
    /// The pods that were evicted, preempted or deleted by their controller, by key.
    pub(super) deleted: BTreeMap<Arc<str>, Arc<PodInfo>>,
}

impl Simulation {
    /// Runs the whole scheduling cycle for a pod, and binds it with its volumes and devices.
    ///
    /// If the pod finds a node, it replaces any placed or pending pod of the same name. Preemption victims are removed,
    /// and the replacements of those with a controller become [pending](Self::pending). If it finds none, nothing
    /// changes: it is not kept, and no other pod is removed.
    ///
    /// A pod with a [`node_name`](PodInfo::node_name) is tried on that node only. Clear it to move a placed pod.
    pub fn place(&mut self, pod: &PodInfo) -> Placement {
        let replaces = self.snapshot().pod(&pod.key).is_some();
        let placement = if replaces && self.plugin_state == PluginState::Forkable {
            // After a refusal, Unreserve would also release what plugins hold for the placed pod of this name.
            self.transaction(|simulation| simulation.try_place(pod), |placement| placement.node.is_some())
        } else {
            self.try_place(pod)
        };

        if placement.node.is_some() {
            self.remove_pending(&pod.key);
            self.replace_victims(&placement);
        }
        placement
    }

    /// Places a pod instead of the placed one of its name, and undoes that if it finds no node.
    pub(super) fn try_place(&mut self, pod: &PodInfo) -> Placement {
        let placement = self.undo_unless(
            |simulation| {
                simulation.remove_placed(&pod.key);
                simulation.run_cycles(pod)
            },
            |placement| placement.node.is_some(),
        );
        if placement.node.is_some() {
            return placement;
        }

        // The victims are back, and the claims that were generated for the pod are gone.
        Placement { pod: Arc::new(pod.clone()), victims: Vec::new(), ..placement }
    }

    pub(super) fn replace_victims(&mut self, placement: &Placement) {
        for victim in &placement.victims {
            if let Some(replacement) = self.disrupt(victim) {
                self.add_pending([replacement]);
            }
        }
    }

    /// Places the [pending](Self::pending) pods, highest priority first, until no more fit. Returns a result for each
    /// of them and for each replaced victim, sorted by key.
    pub fn place_pending(&mut self) -> Vec<Placement> {
        let pods = Arc::unwrap_or_clone(std::mem::take(&mut self.pending));
        self.place_all(pods)
    }

    /// Returns the filter results and scores for a pod, and changes nothing. `None` if no profile has its
    /// `schedulerName`.
    #[must_use]
    pub fn explain(&self, pod: &PodInfo) -> Option<Decision> {
        let index = self.engine.profile_index(pod)?;
        let mut fork = self.fork();
        let pod = fork.prepare(pod);
        Some(fork.decide(index, &pod))
    }

    /// Deletes the placed or pending pod `namespace/name`, and returns it. Its devices are freed and its ephemeral
    /// PVCs deleted; other PVCs stay bound. No plugin is called: see [`Reserve`](crate::framework::Reserve).
    pub fn remove(&mut self, key: &str) -> Option<Arc<PodInfo>> {
        self.remove_placed(key).or_else(|| self.remove_pending(key))
    }

    fn remove_pending(&mut self, key: &str) -> Option<Arc<PodInfo>> {
        let position = self.pending.iter().position(|pod| *pod.key == *key)?;
        Some(Arc::make_mut(&mut self.pending).remove(position))
    }

    fn remove_placed(&mut self, key: &str) -> Option<Arc<PodInfo>> {
        let pod = Arc::clone(self.snapshot().pod(key)?);
        let position = self.snapshot().position_on_node(key)?;

        self.snapshot_mut().remove_pod(key);
        self.record(Undo::RestorePod { pod: Arc::clone(&pod), position });
        self.count_healthy(&pod, -1);
        // Removing an absent key would still copy a shared shard.
        if self.unhealthy.get(key).is_some() {
            self.unhealthy.remove(key);
        }

        self.release_devices(&pod);
        self.delete_ephemeral_claims(&pod);
        Some(pod)
    }

    /// Places pods, and what their placement makes the controllers create. The rest become pending.
    pub(super) fn place_all(&mut self, queue: Vec<Arc<PodInfo>>) -> Vec<Placement> {
        let mut moves = Moves { queue, ..Moves::default() };
        self.settle(&mut moves);
        self.finish(&mut moves)
    }

    /// Alternates between the controllers and the scheduler until neither changes anything.
    pub(super) fn settle(&mut self, moves: &mut Moves) {
        self.reconcile(moves);
        for _ in 0..MAX_RECONCILES {
            // One pod may need another to be placed first.
            for _ in 0..MAX_ROUNDS {
                if !self.place_each(moves) {
                    break;
                }
            }
            if !self.reconcile(moves) {
                return;
            }
        }
        self.warn("the controllers were stopped before they had settled", &format!("{MAX_RECONCILES} steps"));
    }

    /// Makes the queued pods pending, and returns the results of the pods that still exist.
    pub(super) fn finish(&mut self, moves: &mut Moves) -> Vec<Placement> {
        let queued: HashSet<_> = moves.queue.iter().map(|pod| Arc::clone(&pod.key)).collect();
        self.add_pending(moves.queue.drain(..));

        let mut placements: Vec<_> = std::mem::take(&mut moves.placements).into_values().collect();
        placements.retain(|Placement { pod, .. }| {
            queued.contains(&pod.key) || self.snapshot().pod(&pod.key).is_some()
        });
        placements
    }

    /// Tries each queued pod and each victim's replacement once, and returns whether the cluster has changed.
    fn place_each(&mut self, moves: &mut Moves) -> bool {
        let Moves { queue, placements: results, deleted } = moves;
        let order = |pod: &Arc<PodInfo>| (Reverse(pod.priority), pod.created);
        queue.sort_by_key(order);
        // Pods that arrive one by one never meet in the scheduler's queue.
        self.shuffle(queue);

        let mut pass = VecDeque::from(std::mem::take(queue));
        let mut has_changed = false;
        let mut last_rejections = Arc::default();

        while let Some(pod) = pass.pop_front() {
            let mut placement = self.run_cycles(&pod);
            has_changed |= placement.node.is_some() || !placement.victims.is_empty();
            if placement.node.is_none() {
                placement.share_rejections(&mut last_rejections);
                queue.push(Arc::clone(&placement.pod));
            }

            for victim in &placement.victims {
                deleted.insert(Arc::clone(&victim.key), Arc::clone(victim));
                let Some(new) = self.disrupt(victim) else { continue };
                results.entry(Arc::clone(&new.key)).or_insert_with(|| Placement::new(Arc::clone(&new)));
                if new.priority < pod.priority {
                    pass.insert(pass.partition_point(|other| order(other) <= order(&new)), new);
                } else {
                    // A custom plugin may let two pods preempt each other, and the pass must end.
                    queue.push(new);
                }
            }
            placement.merge_into(results);
        }
        has_changed
    }

    pub(super) fn add_pending(&mut self, pods: impl IntoIterator<Item = Arc<PodInfo>>) {
        for pod in pods {
            Arc::make_mut(&mut self.pending).push(pod);
        }
    }

    pub(super) fn run_cycles(&mut self, pod: &PodInfo) -> Placement {
        let pod = Arc::new(self.prepare(pod));
        let mut placement = Placement::new(Arc::clone(&pod));
        let Some(index) = self.engine.profile_index(&pod) else {
            self.warnings.add("pods of schedulers without a profile are not placed", pod.scheduler_name());
            placement.message = format!("is left to the scheduler {}", pod.scheduler_name());
            return placement;
        };

        if let Some(plugin) = self.engine.shared_plugin {
            self.warnings.add("forks place no pods, because plugins with state provide no copy", plugin);
            placement.message = Error::UnforkablePlugin(plugin).to_string();
            placement.failed_plugin = Some(plugin);
            return placement;
        }

        let mut decision = self.decide_with_post_filter(index, &pod, &mut placement.victims);
        match self.engine.reserve(index, &pod, &mut decision, &mut |_| {}) {
            Some((node, waits)) => {
                for (plugin, _) in waits {
                    self.warnings.add("pods that wait for a Permit plugin count as allowed", plugin);
                }
                self.bind(&pod, &node);
                placement.node = Some(node);
            }
            None => placement.record_failure(&decision, self.snapshot()),
        }

        self.engine.recycle(index, decision);
        placement
    }

    /// Does what precedes scheduling in a cluster: gives the pod a UID, and creates its claims.
    fn prepare(&mut self, pod: &PodInfo) -> PodInfo {
        let mut pod = pod.clone();
        if pod.uid.is_empty() {
            pod.uid = Arc::clone(&pod.key);
        }

        self.prepare_volumes(&pod);
        self.create_device_claims(&mut pod);
        pod
    }

    fn decide(&mut self, index: usize, pod: &PodInfo) -> Decision {
        self.engine.gate(index, pod).unwrap_or_else(|| self.engine.decide(index, pod, &mut ()))
    }

    /// Decides again after each preemption or deallocation that PostFilter asks for.
    fn decide_with_post_filter(
        &mut self,
        index: usize,
        pod: &PodInfo,
        victims: &mut Vec<Arc<PodInfo>>,
    ) -> Decision {
        let mut decision = self.decide(index, pod);
        for _ in 0..MAX_ROUNDS {
            if let Some(preemption) = &decision.preemption {
                let nominated = pod.nominated_to(self.snapshot().view(preemption.node).name());
                for key in &preemption.victims {
                    if let Some(victim) = self.remove(key) {
                        victims.push(victim);
                    }
                }
                decision = self.decide(index, &nominated);
            } else if let Some(claim) = &decision.deallocation {
                self.deallocate(claim);
                decision = self.decide(index, pod);
            } else {
                break;
            }
        }
        decision
    }

    fn bind(&mut self, pod: &PodInfo, node: &Arc<str>) {
        self.bind_volumes(pod, node);
        self.allocate_devices(pod);
        self.engine.drop_plans(&pod.key);

        let running = PodInfo { phase: Phase::Running, ..pod.bound_to(node) };
        self.count_healthy(&running, 1);
        self.snapshot_mut().upsert_pod(Arc::new(running));
        self.record(Undo::RemovePod(Arc::clone(&pod.key)));
    }
}
