//! Plans the deletions in a terminating namespace, and computes the namespace's conditions.

use super::{NamespaceReconcileInput, RemainingResourceObjects};
use crate::error::{Error, Result};
use crate::runner::{Action, Delete, Key, Plan, Target};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, NamespaceCondition, NamespaceStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::PropagationPolicy;
use std::collections::BTreeMap;
use std::time::Duration;

/// The entry in a namespace's `spec.finalizers` that this controller removes.
pub(super) const FINALIZER: &str = "kubernetes";
/// The requeue delay after deletions that should complete immediately.
const FAST_REQUEUE: Duration = Duration::from_millis(20);
/// The requeue delay while objects wait for finalizers or graceful termination, or after a failure.
const SLOW_REQUEUE: Duration = Duration::from_secs(2);

const DISCOVERY_FAILURE: &str = "NamespaceDeletionDiscoveryFailure";
const PARSING_FAILURE: &str = "NamespaceDeletionGroupVersionParsingFailure";
const CONTENT_FAILURE: &str = "NamespaceDeletionContentFailure";
const CONTENT_REMAINING: &str = "NamespaceContentRemaining";
const FINALIZERS_REMAINING: &str = "NamespaceFinalizersRemaining";

/// A namespace condition whose status is `False`, because its problem is absent.
struct OkCondition {
    type_: &'static str,
    reason: &'static str,
    message: &'static str,
}

/// All conditions that this controller manages.
const OK_CONDITIONS: [OkCondition; 5] = [
    OkCondition {
        type_: DISCOVERY_FAILURE,
        reason: "ResourcesDiscovered",
        message: "All resources successfully discovered",
    },
    OkCondition {
        type_: PARSING_FAILURE,
        reason: "ParsedGroupVersions",
        message: "All legacy kube types successfully parsed",
    },
    OkCondition {
        type_: CONTENT_FAILURE,
        reason: "ContentDeleted",
        message: "All content successfully deleted, may be waiting on finalization",
    },
    OkCondition {
        type_: CONTENT_REMAINING,
        reason: "ContentRemoved",
        message: "All content successfully removed",
    },
    OkCondition {
        type_: FINALIZERS_REMAINING,
        reason: "ContentHasNoFinalizers",
        message: "All content-preserving finalizers finished",
    },
];

/// A namespace condition whose status is `True`, because something holds up the deletion.
struct Problem {
    type_: &'static str,
    reason: &'static str,
    message: String,
}

/// Plans the next deletions: pods first, since they may still use other objects, then all other content, and
/// finally the namespace's finalizer.
pub(super) fn plan(view: &NamespaceReconcileInput, now: Timestamp) -> Plan {
    if !view.grace_period.is_zero() {
        return Plan::nothing().again_after(view.grace_period);
    }

    let mut next: Vec<_> = view.contents.iter().filter(|content| content.is_resource("", "pods")).collect();
    if next.is_empty() {
        next = view.contents.iter().collect();
    }
    // The core and `events.k8s.io` groups serve the same, often numerous, Events. Delete them only once.
    if next.iter().any(|content| content.is_resource("", "events")) {
        next.retain(|content| !content.is_resource("events.k8s.io", "events"));
    }

    // A resource that could not be discovered or listed may still have objects.
    if next.is_empty() && view.list_failures.is_empty() && view.discovery_failures.is_empty() {
        return finalize(&view.namespace, now);
    }

    let actions: Vec<_> = next.iter().flat_map(|content| deletions(view, content)).collect();
    let delay = if actions.is_empty() { SLOW_REQUEUE } else { FAST_REQUEUE };
    Plan::of(vec![Action::Together(actions)]).again_after(delay)
}

/// Deletes a resource's objects with one `deletecollection` request, or individually if that verb is unsupported.
fn deletions(view: &NamespaceReconcileInput, content: &RemainingResourceObjects) -> Vec<Action> {
    if content.items.iter().all(|item| item.deleting) {
        return Vec::new();
    }

    let resource = &content.resource.resource;
    if content.resource.supports(&["deletecollection"]) {
        let namespace = view.namespace.metadata.name.clone().unwrap_or_default();
        let collection = Target::new(resource.clone(), Key::new(namespace, ""), "");
        return vec![Action::DeleteCollection(Box::new(collection))];
    }

    let mut actions = Vec::new();
    for item in content.items.iter().filter(|item| !item.deleting) {
        let target = Target::new(resource.clone(), item.key.clone(), item.uid.clone());
        let delete = Delete { propagation: Some(PropagationPolicy::Background), ..Delete::of(target) };
        actions.push(Action::from(delete));
    }
    actions
}

fn finalize(namespace: &Namespace, now: Timestamp) -> Plan {
    let mut finalized = namespace.clone();
    let spec = finalized.spec.get_or_insert_default();
    if let Some(finalizers) = &mut spec.finalizers {
        finalizers.retain(|name| name != FINALIZER);
    }

    // Other finalizers keep the namespace from being deleted, so report in its status that its content is
    // gone. That changes the resourceVersion, so finalizing is left to the next reconcile.
    let has_other_finalizers = spec.finalizers.as_ref().is_some_and(|finalizers| !finalizers.is_empty());
    if has_other_finalizers && let Some(update) = status_update(namespace, &[], now) {
        return Plan::of(vec![update]);
    }
    Plan::of(vec![Action::Finalize(finalized.into())])
}

/// Updates the namespace's conditions after a deletion attempt.
pub(super) fn report(view: &NamespaceReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
    let deletion_began = view.contents.iter().any(|content| content.items.iter().any(|item| item.deleting));
    let failed = outcome.is_err() || !view.list_failures.is_empty() || !view.discovery_failures.is_empty();
    if !deletion_began && !failed {
        return Plan::nothing();
    }

    let checks = [
        discovery_failure(view),
        content_failure(view, outcome),
        content_remaining(view),
        finalizers_remaining(view),
    ];
    let problems: Vec<_> = checks.into_iter().flatten().collect();

    let mut plan = Plan::nothing();
    if let Some(update) = status_update(&view.namespace, &problems, now) {
        plan.actions.push(update);
    }
    if failed { plan.again_after(SLOW_REQUEUE) } else { plan }
}

fn discovery_failure(view: &NamespaceReconcileInput) -> Option<Problem> {
    let failures = &view.discovery_failures;
    if failures.is_empty() {
        return None;
    }

    let list = failures.join(", ");
    let message = format!(
        "Discovery failed for some groups, {} failing: unable to retrieve the complete list of server APIs: {list}",
        failures.len()
    );
    Some(Problem { type_: DISCOVERY_FAILURE, reason: "DiscoveryFailed", message })
}

fn content_failure(view: &NamespaceReconcileInput, outcome: &Result<()>) -> Option<Problem> {
    let mut failures = view.list_failures.clone();
    if let Err(error) = outcome
        && !matches!(error, Error::Conflict(_))
    {
        failures.push(error.to_string());
    }
    if failures.is_empty() {
        return None;
    }

    failures.sort();
    let count = failures.len();
    let message = format!("Failed to delete all resource types, {count} remaining: {}", failures.join(", "));
    Some(Problem { type_: CONTENT_FAILURE, reason: "ContentDeletionFailed", message })
}

fn content_remaining(view: &NamespaceReconcileInput) -> Option<Problem> {
    if view.contents.is_empty() {
        return None;
    }

    let mut counts = Vec::new();
    for content in &view.contents {
        let count = content.items.len() + content.unlisted;
        counts.push(format!("{} has {count} resource instances", content.resource.group_resource()));
    }
    counts.sort();
    let message = format!("Some resources are remaining: {}", counts.join(", "));
    Some(Problem { type_: CONTENT_REMAINING, reason: "SomeResourcesRemain", message })
}

fn finalizers_remaining(view: &NamespaceReconcileInput) -> Option<Problem> {
    let mut by_finalizer: BTreeMap<&str, usize> = BTreeMap::new();
    let items = view.contents.iter().flat_map(|content| &content.items);
    for item in items.filter(|item| item.is_blocked_by_finalizers()) {
        for name in &item.finalizers {
            *by_finalizer.entry(name).or_default() += 1;
        }
    }
    if by_finalizer.is_empty() {
        return None;
    }

    let counts: Vec<String> =
        by_finalizer.iter().map(|(name, count)| format!("{name} in {count} resource instances")).collect();
    let message = format!("Some content in the namespace has finalizers remaining: {}", counts.join(", "));
    Some(Problem { type_: FINALIZERS_REMAINING, reason: "SomeFinalizersRemain", message })
}

/// Returns the namespace's status update, or `None` if the status is unchanged.
fn status_update(namespace: &Namespace, problems: &[Problem], now: Timestamp) -> Option<Action> {
    let old = namespace.status.clone().unwrap_or_default();
    let existing = old.conditions.as_deref().unwrap_or_default();

    // Conditions that other controllers have set are kept.
    let mut conditions = existing.to_vec();
    conditions.retain(|condition| OK_CONDITIONS.iter().all(|ok| ok.type_ != condition.type_));

    for ok in &OK_CONDITIONS {
        let (status, reason, message) = match problems.iter().find(|problem| problem.type_ == ok.type_) {
            Some(problem) => ("True", problem.reason, problem.message.as_str()),
            None => ("False", ok.reason, ok.message),
        };
        let unchanged = existing.iter().find(|old| old.type_ == ok.type_ && old.status == status);
        let since = unchanged.and_then(|old| old.last_transition_time.clone()).unwrap_or(Time(now));
        conditions.push(NamespaceCondition {
            type_: ok.type_.into(),
            status: status.into(),
            reason: Some(reason.into()),
            message: Some(message.into()),
            last_transition_time: Some(since),
        });
    }

    let status = NamespaceStatus { conditions: Some(conditions), phase: Some("Terminating".into()) };
    if status == old {
        return None;
    }
    Some(Action::UpdateStatus(Namespace { status: Some(status), ..namespace.clone() }.into()))
}
