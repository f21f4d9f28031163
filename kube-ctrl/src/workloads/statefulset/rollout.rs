//! StatefulSet rolling updates: selects each pod's revision and the pods to replace next.
//!
//! A rolling update only deletes outdated pods. They are then recreated like any missing pod, at the update revision.

use super::plan::{Replica, StatefulSetPlanner};
use super::{StatefulSetReconcileInput, collision_count, member};
use crate::objects::pods::{self, Pod};
use crate::runner::Action;
use crate::workloads::fields::saturating_i32;
use crate::workloads::int_or_percent::{Rounding, scaled_value};
use crate::workloads::revisions::{ControllerRevisionHistory, pod_revision, template_of};
use k8s_openapi::api::apps::v1::{RollingUpdateStatefulSetStrategy, StatefulSetSpec};
use k8s_openapi::api::core::v1::PodTemplateSpec;

/// The label that holds the template hash on a StatefulSet's ControllerRevisions.
const CONTROLLER_HASH_LABEL: &str = "controller.kubernetes.io/hash";

/// A StatefulSet's current and update revisions, and its update strategy.
#[derive(Debug)]
pub(super) struct RolloutState<'a> {
    pub(super) revisions: ControllerRevisionHistory,
    /// The name of the revision that the rollout moves away from (`currentRevision`).
    pub(super) current: String,
    /// The name of the revision that the rollout moves to (`updateRevision`).
    pub(super) update: String,
    rolling_update: Option<&'a RollingUpdateStatefulSetStrategy>,
    /// Whether the controller replaces outdated pods, which it does unless the strategy is `OnDelete`.
    is_rolling: bool,
}

impl<'a> RolloutState<'a> {
    pub(super) fn new(view: &StatefulSetReconcileInput, spec: &'a StatefulSetSpec) -> Self {
        let set = view.set.as_ref();
        let revisions = ControllerRevisionHistory::new(
            set,
            &view.revisions,
            &spec.template,
            collision_count(set),
            CONTROLLER_HASH_LABEL,
        );
        let update = revisions.newest().metadata.name.clone().unwrap_or_default();

        // A new set, or one whose current revision was deleted, has nothing to move away from.
        let current = match set.status.as_ref().and_then(|status| status.current_revision.as_ref()) {
            Some(name) if revisions.by_name(name).is_some() => name.clone(),
            _ => update.clone(),
        };

        let strategy = spec.update_strategy.as_ref();
        let is_rolling = strategy.and_then(|strategy| strategy.type_.as_deref()) != Some("OnDelete");
        let rolling_update = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
        Self { revisions, current, update, rolling_update, is_rolling }
    }

    /// Returns the revision name and template for a new pod: the current revision below the partition,
    /// otherwise the update revision.
    pub(super) fn revision_for_new_pod(
        &self,
        view: &StatefulSetReconcileInput,
        spec: &StatefulSetSpec,
        ordinal: i32,
    ) -> (String, PodTemplateSpec) {
        // Without `rollingUpdate` there is no partition, and the pods that the update has not reached take its place.
        let current_replicas = if self.rolling_update.is_none() && self.is_rolling {
            view.set.status.as_ref().and_then(|status| status.current_replicas).unwrap_or(0)
        } else {
            self.partition()
        };
        let first_updated = member::ordinal_range(spec).start.saturating_add(current_replicas);

        if ordinal < first_updated
            && let Some(revision) = self.revisions.by_name(&self.current)
            && let Some(template) = template_of(revision)
        {
            return (self.current.clone(), template);
        }
        (self.update.clone(), spec.template.clone())
    }

    /// Deletes unused ControllerRevisions beyond `revisionHistoryLimit`.
    pub(super) fn truncate(&self, view: &StatefulSetReconcileInput, spec: &StatefulSetSpec) -> Vec<Action> {
        // The current revision is needed even if no pod has it, to recreate a pod below the partition.
        let members = view.pods.members();
        self.revisions.truncate(spec.revision_history_limit, |revision| {
            let name = revision.metadata.name.as_deref();
            name == Some(self.current.as_str()) || members.iter().any(|pod| pod_revision(pod) == name)
        })
    }

    fn partition(&self) -> i32 {
        self.rolling_update.and_then(|rolling| rolling.partition).unwrap_or(0)
    }
}

/// Resolves `maxUnavailable` against the replica count. The result is at least 1.
pub(super) fn max_unavailable(strategy: Option<&RollingUpdateStatefulSetStrategy>, replicas: usize) -> usize {
    let Some(configured) = strategy.and_then(|strategy| strategy.max_unavailable.as_ref()) else { return 1 };
    let limit = scaled_value(configured, saturating_i32(replicas), Rounding::Down);
    usize::try_from(limit).unwrap_or(1).max(1)
}

impl StatefulSetPlanner<'_> {
    /// Returns the outdated pods to delete next, highest ordinal first.
    pub(super) fn pods_to_replace(&self) -> Vec<&Pod> {
        if !self.rollout.is_rolling || !self.may_roll() {
            return Vec::new();
        }

        let limit = max_unavailable(self.rollout.rolling_update, self.replicas.len());
        if limit == 1 && self.view.ignores_lower_ordinals {
            self.highest_pod_to_replace().into_iter().collect()
        } else {
            self.pods_to_replace_within(limit)
        }
    }

    /// Returns the outdated pod with the highest ordinal, once all pods above it are updated and available.
    fn highest_pod_to_replace(&self) -> Option<&Pod> {
        for replica in self.replicas_to_roll() {
            match replica.pod.as_deref() {
                Some(pod) if self.needs_replacement(pod) => return Some(pod),
                Some(pod) if self.is_available(pod) => {}
                _ => return None,
            }
        }
        None
    }

    /// Returns the outdated pods that can be deleted while at most `limit` are unavailable.
    fn pods_to_replace_within(&self, limit: usize) -> Vec<&Pod> {
        // Every unavailable ordinal, whatever the cause, counts against the deletion of an available pod.
        let mut unavailable = self.replicas.iter().filter(|replica| !self.has_available_pod(replica)).count();

        // Outdated pods that are unavailable already escape that check. The limit therefore also bounds the
        // replacements in flight, or all of those pods would be deleted at once.
        let being_replaced = self.replicas.iter().filter(|replica| self.is_being_replaced(replica)).count();
        let budget = limit.saturating_sub(being_replaced);

        let mut selected = Vec::new();
        for pod in self.replicas_to_roll().filter_map(|replica| replica.pod.as_deref()) {
            if selected.len() == budget {
                break;
            }
            if !self.needs_replacement(pod) {
                continue;
            }

            // Replacing an unavailable pod costs no availability, so it is allowed even at the limit.
            if !self.is_available(pod) {
                selected.push(pod);
            } else if unavailable < limit {
                selected.push(pod);
                unavailable += 1;
            }
        }
        selected
    }

    /// Returns the replicas from the highest ordinal down to the partition.
    fn replicas_to_roll(&self) -> impl Iterator<Item = &Replica> {
        let partition = usize::try_from(self.rollout.partition()).unwrap_or(0);
        self.replicas.iter().skip(partition).rev()
    }

    /// Whether a pod is outdated and has not been deleted yet.
    fn needs_replacement(&self, pod: &Pod) -> bool {
        pod_revision(pod) != Some(self.rollout.update.as_str()) && !pods::is_terminating(pod)
    }

    /// Whether an ordinal's pod is terminating, missing, or updated but not available yet.
    fn is_being_replaced(&self, replica: &Replica) -> bool {
        match &replica.pod {
            Some(pod) => !self.is_available(pod) && !self.needs_replacement(pod),
            None => true,
        }
    }
}
