//! Plans the deletions in a terminating namespace, and computes the namespace's conditions.

use super::{NamespaceReconcileInput, RemainingObject, RemainingResourceObjects};
use crate::error::{Error, Result};
use crate::runner::{Action, Delete, Plan, Target};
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

/// Plans the next deletions: pods first, since they may still use other objects, then all other content, and
/// finally the namespace's finalizer.
pub(super) fn plan(view: &NamespaceReconcileInput, now: Timestamp) -> Plan {
    if !view.grace_period.is_zero() {
        return Plan::nothing().again_after(view.grace_period);
    }
    let pods: Vec<&RemainingResourceObjects> =
        view.contents.iter().filter(|content| content.is_resource("", "pods")).collect();
    let mut next: Vec<&RemainingResourceObjects> =
        if pods.is_empty() { view.contents.iter().collect() } else { pods };
    // The core and `events.k8s.io` groups serve the same, often numerous, Events. Delete them only once.
    if next.iter().any(|content| content.is_resource("", "events")) {
        next.retain(|content| !content.is_resource("events.k8s.io", "events"));
    }
    if next.is_empty() && view.list_failures.is_empty() && view.discovery_failures.is_empty() {
        return finalize(&view.namespace, now);
    }
    let has_undeleted = next.iter().any(|content| content.items.iter().any(|item| !item.deleting));
    let plan =
        Plan::of(vec![Action::Together(next.iter().flat_map(|content| deletions(view, content)).collect())]);
    plan.again_after(if has_undeleted { FAST_REQUEUE } else { SLOW_REQUEUE })
}

/// Deletes a resource's objects with one `deletecollection` request, or individually if that verb is unsupported.
fn deletions(view: &NamespaceReconcileInput, content: &RemainingResourceObjects) -> Vec<Action> {
    let alive: Vec<&RemainingObject> = content.items.iter().filter(|item| !item.deleting).collect();
    if alive.is_empty() {
        return Vec::new();
    }
    let namespace = view.namespace.metadata.name.clone().unwrap_or_default();
    let resource = &content.resource.resource;
    if content.resource.supports(&["deletecollection"]) {
        let key = crate::runner::Key::new(namespace, "");
        return vec![Action::DeleteCollection(Box::new(Target::new(resource.clone(), key, "")))];
    }
    let delete = |item: &&RemainingObject| {
        let target = Target::new(resource.clone(), item.key.clone(), item.uid.clone());
        Action::from(Delete { propagation: Some(PropagationPolicy::Background), ..Delete::of(target) })
    };
    alive.iter().map(delete).collect()
}

fn finalize(namespace: &Namespace, now: Timestamp) -> Plan {
    let mut finalized = namespace.clone();
    let spec = finalized.spec.get_or_insert_default();
    spec.finalizers =
        spec.finalizers.take().map(|names| names.into_iter().filter(|n| n != FINALIZER).collect());
    let others = spec.finalizers.as_ref().is_some_and(|finalizers| !finalizers.is_empty());
    let mut actions = vec![Action::Finalize(finalized.into())];
    if others && let Some(status) = status_update(namespace, Vec::new(), now) {
        // Other finalizers keep the namespace from being deleted, so report in its status that its content is
        // gone. Do this before finalizing, which changes the resourceVersion.
        actions.insert(0, status);
        actions.truncate(1);
    }
    Plan::of(actions)
}

/// Updates the namespace's conditions after a deletion attempt.
pub(super) fn report(view: &NamespaceReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
    let deletion_began = view.contents.iter().any(|content| content.items.iter().any(|item| item.deleting));
    let failed = outcome.is_err() || !view.list_failures.is_empty() || !view.discovery_failures.is_empty();
    if !deletion_began && !failed {
        return Plan::nothing();
    }
    let mut found = Vec::new();
    found.extend(discovery_failure(view));
    found.extend(content_failure(view, outcome));
    found.extend(content_remaining(view));
    found.extend(finalizers_remaining(view));
    let retry = Plan::of(status_update(&view.namespace, found, now).into_iter().collect());
    if failed { retry.again_after(SLOW_REQUEUE) } else { retry }
}

/// The type, reason and message of a namespace condition whose status is `True`.
type NamespaceDeletionCondition = (&'static str, &'static str, String);

fn discovery_failure(view: &NamespaceReconcileInput) -> Option<NamespaceDeletionCondition> {
    let failures = &view.discovery_failures;
    let list = failures.join(", ");
    let message = format!(
        "Discovery failed for some groups, {} failing: unable to retrieve the complete list of server APIs: {list}",
        failures.len()
    );
    (!failures.is_empty()).then_some((DISCOVERY_FAILURE, "DiscoveryFailed", message))
}

fn content_failure(
    view: &NamespaceReconcileInput,
    outcome: &Result<()>,
) -> Option<NamespaceDeletionCondition> {
    let mut failures = view.list_failures.clone();
    if let Err(error) = outcome
        && !matches!(error, Error::Conflict(_))
    {
        failures.push(error.to_string());
    }
    failures.sort();
    let count = failures.len();
    let message = format!("Failed to delete all resource types, {count} remaining: {}", failures.join(", "));
    (count > 0).then_some((CONTENT_FAILURE, "ContentDeletionFailed", message))
}

fn content_remaining(view: &NamespaceReconcileInput) -> Option<NamespaceDeletionCondition> {
    let count = |content: &RemainingResourceObjects| {
        format!(
            "{} has {} resource instances",
            content.resource.group_resource(),
            content.items.len() + content.unlisted
        )
    };
    let mut counts: Vec<String> = view.contents.iter().map(count).collect();
    counts.sort();
    let message = format!("Some resources are remaining: {}", counts.join(", "));
    (!counts.is_empty()).then_some((CONTENT_REMAINING, "SomeResourcesRemain", message))
}

fn finalizers_remaining(view: &NamespaceReconcileInput) -> Option<NamespaceDeletionCondition> {
    let mut by_finalizer: BTreeMap<&str, usize> = BTreeMap::new();
    for item in
        view.contents.iter().flat_map(|content| &content.items).filter(|item| item.is_blocked_by_finalizers())
    {
        item.finalizers.iter().for_each(|name| *by_finalizer.entry(name).or_default() += 1);
    }
    let counts: Vec<String> =
        by_finalizer.iter().map(|(name, count)| format!("{name} in {count} resource instances")).collect();
    let message = format!("Some content in the namespace has finalizers remaining: {}", counts.join(", "));
    (!counts.is_empty()).then_some((FINALIZERS_REMAINING, "SomeFinalizersRemain", message))
}

const DISCOVERY_FAILURE: &str = "NamespaceDeletionDiscoveryFailure";
const CONTENT_FAILURE: &str = "NamespaceDeletionContentFailure";
const CONTENT_REMAINING: &str = "NamespaceContentRemaining";
const FINALIZERS_REMAINING: &str = "NamespaceFinalizersRemaining";

/// The type, reason and message of each namespace condition when its status is `False`.
const OK_CONDITIONS: [(&str, &str, &str); 5] = [
    (DISCOVERY_FAILURE, "ResourcesDiscovered", "All resources successfully discovered"),
    (
        "NamespaceDeletionGroupVersionParsingFailure",
        "ParsedGroupVersions",
        "All legacy kube types successfully parsed",
    ),
    (CONTENT_FAILURE, "ContentDeleted", "All content successfully deleted, may be waiting on finalization"),
    (CONTENT_REMAINING, "ContentRemoved", "All content successfully removed"),
    (FINALIZERS_REMAINING, "ContentHasNoFinalizers", "All content-preserving finalizers finished"),
];

/// Returns the namespace's status update, or `None` if the status is unchanged.
fn status_update(
    namespace: &Namespace,
    found: Vec<NamespaceDeletionCondition>,
    now: Timestamp,
) -> Option<Action> {
    let old = namespace.status.clone().unwrap_or_default();
    let existing = old.conditions.clone().unwrap_or_default();
    let condition = |(type_, ok_reason, message): &(&str, &str, &str)| {
        let failure = found.iter().find(|(found, ..)| found == type_);
        let (status, reason, message) = match failure {
            Some((_, reason, message)) => ("True", *reason, message.as_str()),
            None => ("False", *ok_reason, *message),
        };
        let before = existing.iter().find(|existing| existing.type_ == *type_ && existing.status == status);
        NamespaceCondition {
            type_: (*type_).into(),
            status: status.into(),
            reason: Some(reason.into()),
            message: Some(message.into()),
            last_transition_time: before
                .and_then(|existing| existing.last_transition_time.clone())
                .or(Some(Time(now))),
        }
    };
    let is_managed =
        |existing: &NamespaceCondition| OK_CONDITIONS.iter().any(|(type_, ..)| *type_ == existing.type_);
    let others = existing.iter().filter(|existing| !is_managed(existing)).cloned();
    let conditions: Vec<_> = others.chain(OK_CONDITIONS.iter().map(condition)).collect();
    let status = NamespaceStatus { conditions: Some(conditions), phase: Some("Terminating".into()) };
    let updated = Namespace { status: Some(status), ..namespace.clone() };
    (updated.status.as_ref() != Some(&old)).then(|| Action::UpdateStatus(updated.into()))
}
