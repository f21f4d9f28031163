//! The assumptions and warnings that come with an answer.

use kube_sched::simulation::Objects;

/// The kinds that change an answer, and that nothing else in a dump refers to.
const SILENT_KINDS: [&str; 8] = [
    "PodDisruptionBudget",
    "ResourceQuota",
    "LimitRange",
    "PriorityClass",
    "ValidatingAdmissionPolicyBinding",
    "MutatingWebhookConfiguration",
    "ValidatingWebhookConfiguration",
    "HorizontalPodAutoscaler",
];

/// The limits of an answer, as sentences for people.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Caveats {
    /// The assumptions that nothing in the input contradicts.
    pub assumptions: Vec<String>,
    /// The known causes for which a cluster may behave differently.
    pub warnings: Vec<String>,
    /// The kinds of which a dump has no object.
    pub missing_kinds: Vec<&'static str>,
}

impl Caveats {
    /// Names the kinds that a dump lacks. It cannot say whether they were left out, or the cluster has none.
    pub(super) fn check_dump(&mut self, dump: &Objects) {
        if !dump.has_stored("Node") {
            return;
        }

        self.missing_kinds =
            SILENT_KINDS.into_iter().filter(|kind| dump.of_kind(kind, "").next().is_none()).collect();
        if self.missing_kinds.is_empty() {
            return;
        }

        // A dump with none of these was made for the scheduler alone.
        let has_more = ["ServiceAccount", "ControllerRevision", "ResourceQuota", "Job"]
            .map(|kind| dump.has_stored(kind));
        let kinds = self.missing_kinds.join(", ");
        if dump.has_stored("Namespace") && has_more.contains(&true) {
            self.assumptions
                .push(format!("the cluster has no objects of the kinds that the dump lacks: {kinds}"));
        } else {
            self.warnings.push(format!("the dump has only some kinds, and these may be missing: {kinds}"));
        }
    }
}
