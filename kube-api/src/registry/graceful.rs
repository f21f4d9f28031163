//! Pure decision logic for graceful deletion and finalizers.

use std::time::Duration;

use jiff::Timestamp;
use kube_api_http::request::DeleteOptions;
use kube_api_kinds::kinds::{Kind, Lifecycle};
use kube_api_schema::object::{field_mut, is_deleting, list, meta, meta_list, set_meta};
use kube_api_schema::pointer::JsonLookupExt;
use kube_shared_base::Clock;
use serde_json::Value;

// The finalizers that tell the garbage collector what to do with an object's dependents.
const ORPHAN_FINALIZER: &str = "orphan";
const FOREGROUND_FINALIZER: &str = "foregroundDeletion";

/// The effect of a delete request on an object.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum DeletionOutcome {
    /// The object is removed immediately.
    Removed,
    /// The object gets a `deletionTimestamp` and remains until its finalizers and grace period are gone.
    Terminating(Value),
    /// The object is already terminating and does not change.
    Unchanged,
}

/// Decides what a delete request does to the `current` object.
pub(super) fn deletion_outcome(
    kind: &Kind,
    current: &Value,
    options: &DeleteOptions,
    clock: &Clock,
) -> DeletionOutcome {
    let grace = grace_seconds(kind, current, options);
    let lifecycle = kind.rules.lifecycle();
    let orphaning = DeleteOptions { orphan: Some(true), ..DeleteOptions::default() };
    let options = if orphans_by_default(kind, current, options) { &orphaning } else { options };

    // An object that has nothing to wait for need not be copied.
    let adds_finalizer = propagation_finalizer(options).is_some() || lifecycle.cleanup.is_some();
    if grace == 0 && !adds_finalizer && !has_finalizers(lifecycle, current) {
        return DeletionOutcome::Removed;
    }

    let mut object = current.clone();
    set_propagation_finalizer(&mut object, options);

    // A repeated deletion must not bring back a finalizer that its controller has already removed.
    if let Some(cleanup) = lifecycle.cleanup
        && !is_deleting(current)
    {
        add_finalizer(&mut object, cleanup);
    }

    // A background deletion may have dropped the last finalizer.
    if grace == 0 && !has_finalizers(lifecycle, &object) {
        return DeletionOutcome::Removed;
    }

    // A repeated deletion can shorten the grace period, but cannot extend it.
    let is_shortened = pending_grace_seconds(&object).is_some_and(|pending| grace < pending);
    if !is_deleting(&object) || is_shortened {
        set_deletion_timestamp(&mut object, grace, clock);
    }
    if lifecycle.spec_finalizers {
        field_mut(&mut object, "status").insert("phase".to_owned(), "Terminating".into());
    }

    if object == *current {
        DeletionOutcome::Unchanged
    } else if is_ready_for_removal(kind, &object) {
        DeletionOutcome::Removed
    } else {
        DeletionOutcome::Terminating(object)
    }
}

/// Whether a terminating object has no finalizers or grace period left.
pub(super) fn is_ready_for_removal(kind: &Kind, object: &Value) -> bool {
    is_deleting(object)
        && pending_grace_seconds(object).unwrap_or(0) == 0
        && !has_finalizers(kind.rules.lifecycle(), object)
}

/// Whether the object has finalizers in its metadata or, like a Namespace, in its spec.
fn has_finalizers(lifecycle: Lifecycle, object: &Value) -> bool {
    !meta_list(object, "finalizers").is_empty()
        || (lifecycle.spec_finalizers && !list(object, "/spec/finalizers").is_empty())
}

/// Whether dependents are orphaned by the kind's default, because the request sets no propagation policy.
fn orphans_by_default(kind: &Kind, object: &Value, options: &DeleteOptions) -> bool {
    kind.rules.lifecycle().orphans_by_default
        && !has_propagation_policy(options)
        && !is_deleting(object)
        && !meta_list(object, "finalizers").contains(&FOREGROUND_FINALIZER)
}

fn has_propagation_policy(options: &DeleteOptions) -> bool {
    options.propagation.is_some() || options.orphan.is_some()
}

/// Returns the grace period that an earlier delete request has set.
fn pending_grace_seconds(object: &Value) -> Option<i64> {
    object.at("/metadata/deletionGracePeriodSeconds").and_then(Value::as_i64)
}

/// Returns the effective grace period in seconds, or 0 if the kind has no graceful deletion.
fn grace_seconds(kind: &Kind, object: &Value, options: &DeleteOptions) -> i64 {
    let Some(configured) = kind.rules.grace(object) else { return 0 };
    let pending = pending_grace_seconds(object);

    let mut grace = match options.grace {
        // As upstream, a negative period is the shortest graceful one, and does not force the deletion.
        Some(seconds) if seconds < 0 => 1,
        Some(seconds) => seconds,
        None => pending.unwrap_or(configured),
    };
    if let Some(pending) = pending {
        grace = grace.min(pending);
    }
    grace.max(0)
}

/// Marks the object as terminating, with a `deletionTimestamp` at the end of its grace period.
fn set_deletion_timestamp(object: &mut Value, grace: i64, clock: &Clock) {
    // A shortened grace period counts from the first delete request.
    let remaining = grace.saturating_sub(elapsed_grace_seconds(object, clock));
    let remaining = Duration::from_secs(u64::try_from(remaining).unwrap_or(0));

    if !is_deleting(object)
        && let Some(generation) = object.at("/metadata/generation").and_then(Value::as_i64)
    {
        set_meta(object, "generation", generation + 1);
    }
    set_meta(object, "deletionTimestamp", clock.rfc3339_after(remaining));
    set_meta(object, "deletionGracePeriodSeconds", grace);
}

/// Returns the time since the object's grace period began, or 0 if it has not.
fn elapsed_grace_seconds(object: &Value, clock: &Clock) -> i64 {
    let Ok(end) = meta(object, "deletionTimestamp").parse::<Timestamp>() else { return 0 };
    let remaining = end.as_second() - clock.now().as_second();

    let Some(pending) = pending_grace_seconds(object) else { return 0 };
    pending.saturating_sub(remaining).max(0)
}

/// Returns the garbage collector finalizer for the requested propagation policy.
fn propagation_finalizer(options: &DeleteOptions) -> Option<&'static str> {
    match options.propagation.as_deref() {
        Some("Orphan") => Some(ORPHAN_FINALIZER),
        Some("Foreground") => Some(FOREGROUND_FINALIZER),
        None if options.orphan == Some(true) => Some(ORPHAN_FINALIZER),
        _ => None,
    }
}

/// Replaces the object's garbage collector finalizer with the one that the request asks for, if it names a policy.
fn set_propagation_finalizer(object: &mut Value, options: &DeleteOptions) {
    if !has_propagation_policy(options) {
        return;
    }

    let current = meta_list(object, "finalizers");
    let mut finalizers = current.clone();
    finalizers.retain(|finalizer| !matches!(*finalizer, ORPHAN_FINALIZER | FOREGROUND_FINALIZER));
    if let Some(finalizer) = propagation_finalizer(options) {
        finalizers.push(finalizer);
    }

    // The order is ignored, so that repeating a deletion does not rewrite the object.
    let is_unchanged =
        finalizers.len() == current.len() && finalizers.iter().all(|finalizer| current.contains(finalizer));
    if !is_unchanged {
        let finalizers = Value::from(finalizers);
        set_meta(object, "finalizers", finalizers);
    }
}

fn add_finalizer(object: &mut Value, finalizer: &str) {
    let mut finalizers = meta_list(object, "finalizers");
    if !finalizers.contains(&finalizer) {
        finalizers.push(finalizer);
        let finalizers = Value::from(finalizers);
        set_meta(object, "finalizers", finalizers);
    }
}
