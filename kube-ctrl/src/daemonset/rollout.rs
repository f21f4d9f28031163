//! Replacing the pods of old versions.

use super::node::Place;
use super::plan::{Moves, Steps};
use crate::pods::{self, Pod};
use crate::portion::portion;
use k8s_openapi::api::apps::v1::RollingUpdateDaemonSet;
use std::sync::Arc;

/// What a node has: a pod of the newest version, and one of an older.
struct Pair<'a> {
    node: &'a str,
    new: Option<&'a Arc<Pod>>,
    old: Option<&'a Arc<Pod>>,
}

impl Steps<'_> {
    fn rolling(&self) -> Option<&RollingUpdateDaemonSet> {
        let strategy = self.spec.update_strategy.as_ref()?;
        strategy.rolling_update.as_ref().filter(|_| strategy.type_.as_deref() != Some("OnDelete"))
    }

    /// How many nodes may have two pods for a while.
    pub(super) fn max_surge(&self, nodes: usize) -> usize {
        let surge = self.rolling().and_then(|rolling| rolling.max_surge.as_ref());
        surge.map_or(0, |surge| scaled(portion(surge, i32::try_from(nodes).unwrap_or(i32::MAX), true)))
    }

    fn max_unavailable(&self, nodes: usize) -> usize {
        let wanted = self.rolling().and_then(|rolling| rolling.max_unavailable.as_ref());
        let most =
            wanted.map_or(1, |most| scaled(portion(most, i32::try_from(nodes).unwrap_or(i32::MAX), true)));
        // Neither more nor fewer pods would mean that nothing could ever move.
        if most == 0 && self.max_surge(nodes) == 0 { 1 } else { most }
    }

    /// The next pods to replace.
    pub(super) fn roll(&self) -> Moves {
        let strategy = self.spec.update_strategy.as_ref().and_then(|strategy| strategy.type_.as_deref());
        if strategy == Some("OnDelete") {
            return Moves::default();
        }
        let wanted = self.nodes.values().filter(|place| **place == Place::Wanted).count();
        match self.max_surge(wanted) {
            0 => self.replace(wanted),
            surge => self.overlap(wanted, surge),
        }
    }

    /// Every node that has pods or is to have one; those with more than two do not count as anything.
    fn pairs(&self) -> (Vec<Pair<'_>>, usize) {
        let (mut pairs, mut odd) = (Vec::new(), 0);
        for (node, pods) in &self.pods {
            let staying = pods.iter().filter(|pod| !pods::is_terminating(pod));
            let (new, old): (Vec<_>, Vec<_>) = staying.partition(|pod| self.is_current(pod));
            if new.len() > 1 || old.len() > 1 {
                odd += 1;
            } else {
                pairs.push(Pair { node, new: new.first().copied(), old: old.first().copied() });
            }
        }
        (pairs, odd)
    }

    /// Deletes old pods, whose places are filled afterwards.
    fn replace(&self, wanted: usize) -> Moves {
        let (pairs, odd) = self.pairs();
        let empty = self
            .nodes
            .iter()
            .filter(|(node, place)| **place == Place::Wanted && !self.pods.contains_key(**node));
        let mut unavailable = odd + empty.count();
        let (mut broken, mut working) = (Vec::new(), Vec::new());
        for pair in pairs {
            match (pair.new, pair.old) {
                (Some(new), None) if self.is_available(new) => {}
                (None, Some(old)) if self.is_available(old) => working.push(old.clone()),
                (None, Some(old)) => {
                    broken.push(old.clone());
                    unavailable += 1;
                }
                _ => unavailable += 1,
            }
        }
        let room = self.max_unavailable(wanted).saturating_sub(unavailable);
        broken.extend(working.into_iter().take(room));
        Moves { delete: broken, ..Moves::default() }
    }

    /// Makes new pods beside the old ones, which go once the new ones are available.
    fn overlap(&self, wanted: usize, surge: usize) -> Moves {
        let (pairs, odd) = self.pairs();
        let (mut surging, mut available) = (odd, 0);
        let (mut moves, mut retired, mut next) = (Moves::default(), Vec::new(), Vec::new());
        for Pair { node, new, old } in pairs {
            available += usize::from(old.or(new).is_some_and(|pod| self.is_available(pod)));
            let is_wanted = self.nodes.get(node) == Some(&Place::Wanted);
            match (new, old) {
                (_, None) => {}
                (None, Some(old)) => match (self.is_available(old), is_wanted) {
                    (false, false) => moves.delete.push(old.clone()),
                    (false, true) => moves.make.push(node.to_owned()),
                    (true, false) => retired.push(old.clone()),
                    (true, true) => next.push(node.to_owned()),
                },
                (Some(new), Some(old)) if self.is_available(new) => moves.delete.push(old.clone()),
                _ => surging += 1,
            }
        }
        moves.delete.extend(retired.into_iter().take(available.saturating_sub(wanted)));
        moves.make.extend(next.into_iter().take(surge.saturating_sub(surging)));
        moves
    }

    /// Of several pods on a node where new ones overlap old ones, those that are not needed any more.
    pub(super) fn after_surge(&self, running: Vec<Arc<Pod>>) -> Vec<Arc<Pod>> {
        let (new, old): (Vec<_>, Vec<_>) = running.into_iter().partition(|pod| self.is_current(pod));
        let replaced = match (new.first(), old.first()) {
            (Some(new), Some(old)) => !pods::is_ready(old) || self.is_available(new),
            _ => false,
        };
        let kept = usize::from(!replaced);
        new.into_iter().skip(1).chain(old.into_iter().skip(kept)).collect()
    }
}

fn scaled(count: i32) -> usize {
    usize::try_from(count).unwrap_or(0)
}
