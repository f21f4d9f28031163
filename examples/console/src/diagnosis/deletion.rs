//! Explains what an object that is being deleted waits for.

use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Pod};
use kube_ctrl_informer::Field;

use super::object::{Conditions, Metadata, PodExt, timestamp};
use super::{Finding, Object, Observed, claim, pod};

/// The conditions of a terminating Namespace, most specific first.
const NAMESPACE_BLOCKERS: [&str; 4] = [
    "NamespaceDeletionDiscoveryFailure",
    "NamespaceDeletionContentFailure",
    "NamespaceFinalizersRemaining",
    "NamespaceContentRemaining",
];

/// The time that cleanup may take after the grace period.
const CLEANUP_SECONDS: i64 = 30;

/// Diagnoses an object that has a deletion timestamp.
pub(super) fn diagnose(object: &Object, observed: &Observed) -> Finding {
    match object {
        Object::Pod(pod) => diagnose_pod(pod, observed),
        Object::Claim(claim) => terminating(object, claim_in_use(claim, observed)),
        Object::Namespace(namespace) => terminating(object, remaining_content(namespace)),
        _ => terminating(object, None),
    }
}

/// Diagnoses a pod that has a deletion timestamp.
pub(super) fn diagnose_pod(pod: &Pod, observed: &Observed) -> Finding {
    let cause = pod::node_failure(pod, observed).or_else(|| pre_stop_failure(pod, observed));
    terminating(pod, cause)
}

/// Whether the object should be gone by now. A deletion timestamp is the end of the grace period.
pub(super) fn is_overdue(object: &Object, observed: &Observed) -> bool {
    let deadline = timestamp(object.metadata().deletion_timestamp.as_ref());
    observed.age(deadline).is_some_and(|age| age > CLEANUP_SECONDS)
}

/// Explains the deletion by a cause that is specific to the kind, or else by the object's finalizers.
fn terminating(object: &dyn Metadata, cause: Option<Finding>) -> Finding {
    match cause.or_else(|| remaining_finalizers(object)) {
        Some(cause) => cause.causing("deletion has not finished"),
        None => Finding::warning(format!("the {} is terminating", object.kind())),
    }
}

fn claim_in_use(claim: &PersistentVolumeClaim, observed: &Observed) -> Option<Finding> {
    let pod = claim::first_user(claim, observed)?;
    let finding = Finding::warning(format!("pod {:?} still uses the claim", pod.name()));
    Some(finding.remedy("The claim is deleted after its last pod.").about(pod.link()))
}

fn remaining_content(namespace: &Namespace) -> Option<Finding> {
    let blocker = NAMESPACE_BLOCKERS.into_iter().find_map(|type_| namespace.true_condition(type_))?;
    Some(Finding::warning("the namespace is not known to be empty").detail(blocker.explanation()))
}

fn pre_stop_failure(pod: &Pod, observed: &Observed) -> Option<Finding> {
    let has_failed = observed.last_event(pod, &["FailedPreStopHook"]).is_some();
    if !has_failed || pod.has_finished() {
        return None;
    }

    let finding = Finding::warning("a preStop hook has failed, and the program has not exited");
    Some(finding.remedy("Correct the hook. The container is killed when its grace period ends."))
}

fn remaining_finalizers(object: &dyn Metadata) -> Option<Finding> {
    let text = match object.metadata().finalizers.items() {
        [] => return None,
        [only] if only == "foregroundDeletion" => {
            return Some(Finding::warning("its dependents are deleted first"));
        }
        [only] => format!("finalizer {only:?} has not been removed"),
        several => {
            let quoted: Vec<String> = several.iter().map(|finalizer| format!("{finalizer:?}")).collect();
            format!("finalizers {} have not been removed", quoted.join(", "))
        }
    };

    let remedy =
        "Check the controller that owns the finalizer. Removing it by hand skips that controller's cleanup.";
    Some(Finding::warning(text).remedy(remedy))
}
