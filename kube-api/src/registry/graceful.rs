//! Pure decision logic for graceful deletion and finalizers.

use kube_api_http::request::DeleteOptions;
use kube_api_kinds::kinds::{Kind, Lifecycle};
use kube_api_schema::object::{field_mut, is_deleting, meta, meta_list, set_meta};
use kube_api_schema::pointer::JsonLookupExt;
use kube_shared_base::Clock;
use serde_json::Value;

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

pub(super) fn deletion_outcome(
    kind: &Kind,
    current: &Value,
    options: &DeleteOptions,
    clock: &Clock,
) -> DeletionOutcome {
    let grace = grace_seconds(kind, current, options);
    let Lifecycle { spec_finalizers, cleanup, .. } = kind.rules.lifecycle();
    let orphaning = DeleteOptions { orphan: Some(true), ..DeleteOptions::default() };
    let options = if orphans_by_default(kind, current, options) { &orphaning } else { options };
    let has_finalizers = |object: &Value| {
        !meta_list(object, "finalizers").is_empty() || (spec_finalizers && !spec_finalizers_empty(object))
    };
    if grace == 0 && propagation_finalizer(options).is_none() && cleanup.is_none() && !has_finalizers(current)
    {
        return DeletionOutcome::Removed;
    }
    let mut object = current.clone();
    set_finalizers(&mut object, options);
    if let Some(cleanup) = cleanup.filter(|_| !is_deleting(current)) {
        add_finalizer(&mut object, cleanup);
    }
    if grace == 0 && !has_finalizers(&object) {
        return DeletionOutcome::Removed;
    }
    let before = object.at("/metadata/deletionGracePeriodSeconds").and_then(Value::as_i64);
    if !is_deleting(&object) || before.is_some_and(|b| grace < b) {
        set_deletion_timestamp(&mut object, grace, clock);
    }
    if spec_finalizers {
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

/// Whether dependents are orphaned by the kind's default, because the request sets no propagation policy.
fn orphans_by_default(kind: &Kind, object: &Value, options: &DeleteOptions) -> bool {
    kind.rules.lifecycle().orphans_by_default
        && (options.propagation.is_none() && options.orphan.is_none())
        && !(is_deleting(object) || meta_list(object, "finalizers").contains(&"foregroundDeletion"))
}

/// Whether a terminating object has no finalizers or grace period left.
pub(super) fn is_ready_for_removal(kind: &Kind, object: &Value) -> bool {
    let grace = object.at("/metadata/deletionGracePeriodSeconds").and_then(Value::as_i64);
    is_deleting(object)
        && grace.unwrap_or(0) == 0
        && meta_list(object, "finalizers").is_empty()
        && (!kind.rules.lifecycle().spec_finalizers || spec_finalizers_empty(object))
}

fn spec_finalizers_empty(object: &Value) -> bool {
    object.at("/spec/finalizers").and_then(Value::as_array).is_none_or(Vec::is_empty)
}

fn set_deletion_timestamp(object: &mut Value, grace: i64, clock: &Clock) {
    // A shortened grace period counts from the first delete request.
    let end = meta(object, "deletionTimestamp").parse::<jiff::Timestamp>().ok();
    let remaining = end.map(|end| end.as_second() - clock.now().as_second());
    let before = object["metadata"]["deletionGracePeriodSeconds"].as_i64();
    let elapsed =
        before.zip(remaining).map_or(0, |(before, remaining)| before.saturating_sub(remaining).max(0));
    let delay = std::time::Duration::from_secs(u64::try_from(grace.saturating_sub(elapsed)).unwrap_or(0));
    if !is_deleting(object)
        && let Some(generation) = object.at("/metadata/generation").and_then(Value::as_i64)
    {
        set_meta(object, "generation", generation + 1);
    }
    set_meta(object, "deletionTimestamp", clock.rfc3339_after(delay));
    set_meta(object, "deletionGracePeriodSeconds", grace);
}

/// Returns the effective grace period in seconds, or 0 if the kind has no graceful deletion.
fn grace_seconds(kind: &Kind, object: &Value, options: &DeleteOptions) -> i64 {
    let Some(configured) = kind.rules.grace(object) else { return 0 };
    let pending = object.at("/metadata/deletionGracePeriodSeconds").and_then(Value::as_i64);
    let requested = match options.grace {
        Some(seconds) if seconds < 0 => 1,
        Some(seconds) => seconds,
        None => pending.unwrap_or(configured),
    };
    pending.map_or(requested, |p| requested.min(p)).max(0)
}

/// Returns the garbage collector finalizer for the requested propagation policy.
fn propagation_finalizer(options: &DeleteOptions) -> Option<&'static str> {
    match (options.propagation.as_deref(), options.orphan) {
        (Some("Orphan"), _) | (None, Some(true)) => Some("orphan"),
        (Some("Foreground"), _) => Some("foregroundDeletion"),
        _ => None,
    }
}

fn add_finalizer(object: &mut Value, finalizer: &str) {
    let mut finalizers = meta_list(object, "finalizers");
    if !finalizers.contains(&finalizer) {
        finalizers.push(finalizer);
        let finalizers: Vec<String> = finalizers.into_iter().map(str::to_owned).collect();
        set_meta(object, "finalizers", finalizers);
    }
}

fn set_finalizers(object: &mut Value, options: &DeleteOptions) {
    const GC_FINALIZERS: [&str; 2] = ["orphan", "foregroundDeletion"];
    if options.propagation.is_none() && options.orphan.is_none() {
        return;
    }
    let current = meta_list(object, "finalizers");
    let mut finalizers: Vec<String> =
        current.iter().filter(|f| !GC_FINALIZERS.contains(f)).map(|f| (*f).to_owned()).collect();
    finalizers.extend(propagation_finalizer(options).map(str::to_owned));
    if finalizers.len() != current.len() || !finalizers.iter().all(|f| current.contains(&f.as_str())) {
        set_meta(object, "finalizers", finalizers);
    }
}
