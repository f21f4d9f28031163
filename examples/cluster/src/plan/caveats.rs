//! The assumptions and warnings that come with an answer.

use kube_sched::simulation::Objects;

/// The kinds that change an answer, and that nothing else in a dump refers to.
const UNREFERENCED_KINDS: [&str; 8] = [
    "PodDisruptionBudget",
    "ResourceQuota",
    "LimitRange",
    "PriorityClass",
    "ValidatingAdmissionPolicyBinding",
    "MutatingWebhookConfiguration",
    "ValidatingWebhookConfiguration",
    "HorizontalPodAutoscaler",
];

/// A dump with none of these kinds was made for the scheduler alone.
const CONTROL_PLANE_KINDS: [&str; 4] = ["ServiceAccount", "ControllerRevision", "ResourceQuota", "Job"];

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

/// A warning about one object, which is yet to be added to a simulation.
#[derive(Debug)]
pub(super) struct Warning {
    /// The simulation groups its warnings by this sentence.
    pub(super) cause: &'static str,
    /// The object that is affected.
    pub(super) subject: String,
}

impl Caveats {
    /// Records the kinds that a dump lacks. It cannot say whether they were left out, or the cluster has none.
    pub(super) fn check_dump(&mut self, dump: &Objects) {
        // Without a stored node, the input is a set of manifests and not the dump of a cluster.
        if !dump.has_stored("Node") {
            return;
        }

        self.missing_kinds =
            UNREFERENCED_KINDS.into_iter().filter(|kind| dump.of_kind(kind, "").next().is_none()).collect();
        if self.missing_kinds.is_empty() {
            return;
        }

        let kinds = self.missing_kinds.join(", ");
        let seems_complete =
            dump.has_stored("Namespace") && CONTROL_PLANE_KINDS.iter().any(|kind| dump.has_stored(kind));
        if seems_complete {
            self.assumptions
                .push(format!("the cluster has no objects of the kinds that the dump lacks: {kinds}"));
        } else {
            self.warnings.push(format!("the dump has only some kinds, and these may be missing: {kinds}"));
        }
    }
}
