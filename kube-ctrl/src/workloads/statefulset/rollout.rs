//! StatefulSet rolling updates: selects each pod's revision and the pods to replace next.

use super::plan::StatefulSetPlanner;
use super::{StatefulSetReconcileInput, member, status};
use crate::objects::pods::{self, Pod};
use crate::runner::Action;
use crate::workloads::int_or_percent::scaled_value;
use crate::workloads::revisions::{ControllerRevisionHistory, template_of};
use k8s_openapi::api::apps::v1::{RollingUpdateStatefulSetStrategy, StatefulSetSpec};
use k8s_openapi::api::core::v1::PodTemplateSpec;

const CONTROLLER_HASH_LABEL: &str = "controller.kubernetes.io/hash";

/// A StatefulSet's current and update revisions, and its update strategy.
#[derive(Debug)]
pub(super) struct RolloutState<'a> {
    pub(super) revisions: ControllerRevisionHistory,
    /// The name of the revision that the rollout moves away from (`currentRevision`).
    pub(super) current: String,
    /// The name of the revision that the rollout moves to (`updateRevision`).
    pub(super) update: String,
    strategy: Option<&'a RollingUpdateStatefulSetStrategy>,
    is_rolling: bool,
}

/// Resolves `maxUnavailable` against the replica count. The result is at least 1.
pub(super) fn max_unavailable(strategy: Option<&RollingUpdateStatefulSetStrategy>, replicas: usize) -> usize {
    let configured = strategy.and_then(|strategy| strategy.max_unavailable.as_ref());
    let limit =
        configured.map_or(1, |configured| scaled_value(configured, status::saturating_i32(replicas), false));
    usize::try_from(limit).unwrap_or(1).max(1)
}

impl<'a> RolloutState<'a> {
    pub(super) fn new(view: &StatefulSetReconcileInput, spec: &'a StatefulSetSpec) -> Self {
        let set_status = view.set.status.as_ref();
        let collisions = set_status.and_then(|status| status.collision_count);
        let revisions = ControllerRevisionHistory::new(
            view.set.as_ref(),
            &view.revisions,
            &spec.template,
            collisions,
            CONTROLLER_HASH_LABEL,
        );
        let update = revisions.newest().metadata.name.clone().unwrap_or_default();
        let current = set_status.and_then(|status| status.current_revision.clone());
        let current =
            current.filter(|name| revisions.by_name(name).is_some()).unwrap_or_else(|| update.clone());
        let strategy = spec.update_strategy.as_ref();
        let is_rolling = strategy.and_then(|strategy| strategy.type_.as_deref()) != Some("OnDelete");
        let strategy = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
        Self { revisions, current, update, strategy, is_rolling }
    }

    fn partition(&self) -> i32 {
        self.strategy.and_then(|strategy| strategy.partition).unwrap_or(0)
    }

    /// Returns the revision name and template for a new pod: the current revision below the partition,
    /// otherwise the update revision.
    pub(super) fn revision_for_new_pod(
        &self,
        view: &StatefulSetReconcileInput,
        spec: &StatefulSetSpec,
        ordinal: i32,
    ) -> (String, PodTemplateSpec) {
        let status = view.set.status.as_ref();
        let kept = match self.strategy {
            Some(_) => self.partition(),
            None if self.is_rolling => status.and_then(|status| status.current_replicas).unwrap_or(0),
            None => 0,
        };
        let current = self.revisions.by_name(&self.current).and_then(|revision| template_of(revision));
        match current {
            Some(template) if ordinal < member::ordinal_range(spec).start.saturating_add(kept) => {
                (self.current.clone(), template)
            }
            _ => (self.update.clone(), spec.template.clone()),
        }
    }

    /// Deletes unused ControllerRevisions beyond `revisionHistoryLimit`.
    pub(super) fn truncate(&self, view: &StatefulSetReconcileInput, spec: &StatefulSetSpec) -> Vec<Action> {
        let members = view.pods.members();
        self.revisions.truncate(spec.revision_history_limit, |revision| {
            let name = revision.metadata.name.as_deref();
            name == Some(&self.current) || members.iter().any(|pod| member::revision_name(pod) == name)
        })
    }
}

impl StatefulSetPlanner<'_> {
    /// Returns the outdated pods to delete next, highest ordinal first.
    pub(super) fn pods_to_replace(&self) -> Vec<&Pod> {
        if !self.rollout.is_rolling || !self.may_roll() {
            return Vec::new();
        }

        let limit = max_unavailable(self.rollout.strategy, self.replicas.len());
        if limit > 1 || !self.view.ignores_lower_ordinals {
            return self.pods_to_replace_within(limit);
        }

        let is_done = |pod: &Pod| !self.is_outdated(pod) && self.is_available(pod);
        let next = self.replicas_to_roll().find(|pod| !pod.is_some_and(is_done)).flatten();
        Vec::from_iter(next.filter(|pod| self.is_outdated(pod) && !pods::is_terminating(pod)))
    }

    fn is_outdated(&self, pod: &Pod) -> bool {
        member::revision_name(pod) != Some(&self.rollout.update)
    }

    /// Returns the pod of each ordinal, from the highest down to the partition.
    fn replicas_to_roll(&self) -> impl Iterator<Item = Option<&Pod>> {
        let partition = usize::try_from(self.rollout.partition()).unwrap_or(0);
        self.replicas.iter().skip(partition).rev().map(|(_, pod)| pod.as_deref())
    }

    fn pods_to_replace_within(&self, limit: usize) -> Vec<&Pod> {
        let is_unavailable = |pod: Option<&Pod>| pod.is_none_or(|pod| !self.is_available(pod));
        let is_being_replaced = |pod: Option<&Pod>| {
            is_unavailable(pod) && pod.is_none_or(|pod| pods::is_terminating(pod) || !self.is_outdated(pod))
        };
        let count = |predicate: &dyn Fn(Option<&Pod>) -> bool| {
            self.replicas.iter().filter(|(_, pod)| predicate(pod.as_deref())).count()
        };

        let mut unavailable = count(&is_unavailable);
        let mut budget = limit.saturating_sub(count(&is_being_replaced));
        let mut selected = Vec::new();
        for pod in self
            .replicas_to_roll()
            .flatten()
            .filter(|pod| self.is_outdated(pod) && !pods::is_terminating(pod))
        {
            let available = self.is_available(pod);
            if budget == 0 || (available && unavailable >= limit) {
                continue;
            }
            selected.push(pod);
            budget -= 1;
            unavailable += usize::from(available);
        }
        selected
    }
}
