//! Evicts pods as `kubectl drain` does: all that the budgets allow, and the rest once replacements run.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Simulation;
use super::control_plane::SimulationExt;
use super::place::Moves;
use crate::PodInfo;

/// The progress of a drain's evictions.
#[derive(Default)]
struct Evictions {
    remaining: Vec<Arc<PodInfo>>,
    /// Whether the budgets are ignored, after they have blocked the drain.
    is_forced: bool,
    /// The budgets that refused an eviction in the latest wave.
    refusing: BTreeSet<Arc<str>>,
    /// The budgets of the unready pods that were evicted.
    relying_on_recovery: BTreeSet<Arc<str>>,
}

impl Simulation {
    /// Evicts pods and places their replacements. Returns the budgets that block that, and are overridden.
    pub(super) fn evict_all(&mut self, pods: Vec<Arc<PodInfo>>, moves: &mut Moves) -> Vec<String> {
        let mut evictions = Evictions { remaining: pods, ..Evictions::default() };
        let mut blocking = Vec::new();
        self.shuffle(&mut evictions.remaining);

        while !evictions.remaining.is_empty() {
            let before = evictions.remaining.len();
            self.evict_wave(&mut evictions, moves);
            self.settle(moves);

            for budget in evictions.refusing.intersection(&evictions.relying_on_recovery) {
                self.warn(
                    "replacements of unready pods are assumed to become ready, for the budgets",
                    budget,
                );
            }
            // A wave without any eviction means that waiting for replacements does not help.
            if evictions.remaining.len() == before {
                blocking = evictions.refusing.iter().map(ToString::to_string).collect();
                evictions.is_forced = true;
            }
        }
        blocking
    }

    fn evict_wave(&mut self, evictions: &mut Evictions, moves: &mut Moves) {
        let pods = std::mem::take(&mut evictions.remaining);
        // With a random order, the replacements of a wave may also arrive before its last evictions.
        let mut room = if self.has_random_order { self.engine.rng.usize(1..=pods.len()) } else { pods.len() };
        let mut replacements = Vec::new();
        evictions.refusing.clear();

        for pod in pods {
            // Its controller may have deleted the pod meanwhile.
            if !self.snapshot().pod(&pod.key).is_some_and(|placed| Arc::ptr_eq(placed, &pod)) {
                continue;
            }

            let refusing = if evictions.is_forced { Vec::new() } else { self.refusing_budgets(&pod) };
            if room == 0 || !refusing.is_empty() {
                evictions.refusing.extend(refusing.iter().map(|budget| Arc::clone(&budget.key)));
                evictions.remaining.push(pod);
                continue;
            }

            if !self.is_ready(&pod) && !pod.is_terminating() {
                let budgets = self.budgets_of(&pod);
                evictions.relying_on_recovery.extend(budgets.iter().map(|budget| Arc::clone(&budget.key)));
            }
            room -= 1;
            self.remove(&pod.key);
            if let Some(replacement) = self.disrupt(&pod) {
                replacements.push(replacement);
            }
            moves.deleted.insert(Arc::clone(&pod.key), pod);
        }

        replacements.sort_by(|a, b| a.key.cmp(&b.key));
        moves.queue.extend(replacements);
    }
}
