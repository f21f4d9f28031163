//! The pure part of deleting: what becomes of an object.

use kube_api_clock::Clock;
use kube_api_kinds::kinds::{Kind, Lifecycle};
use kube_api_schema::object::{field_mut, is_deleting, meta, meta_list, set_meta};
use kube_api_schema::pointer::Reach;
use kube_api_storage::request::DeleteOptions;
use serde_json::Value;

/// What becomes of an object that is to be deleted.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Fate {
    /// It goes at once.
    Gone,
    /// It is marked and stays until something else happens.
    Marked(Value),
    /// It is marked already.
    Unchanged,
}

pub(super) fn decide(kind: &Kind, current: &Value, options: &DeleteOptions, clock: &Clock) -> Fate {
    let grace = grace_seconds(kind, current, options);
    let Lifecycle { spec_finalizers, cleanup, .. } = kind.strategy.lifecycle();
    let orphaning = DeleteOptions { orphan: Some(true), ..DeleteOptions::default() };
    let options = if orphans_unasked(kind, current, options) { &orphaning } else { options };
    let held = |object: &Value| {
        !meta_list(object, "finalizers").is_empty() || (spec_finalizers && !spec_finalizers_empty(object))
    };
    if grace == 0 && finalizer(options).is_none() && cleanup.is_none() && !held(current) {
        return Fate::Gone;
    }
    let mut object = current.clone();
    set_finalizers(&mut object, options);
    if let Some(cleanup) = cleanup.filter(|_| !is_deleting(current)) {
        add_finalizer(&mut object, cleanup);
    }
    if grace == 0 && !held(&object) {
        return Fate::Gone;
    }
    let before = object.at("/metadata/deletionGracePeriodSeconds").and_then(Value::as_i64);
    if !is_deleting(&object) || before.is_some_and(|b| grace < b) {
        mark(&mut object, grace, clock);
    }
    if spec_finalizers {
        field_mut(&mut object, "status").insert("phase".to_owned(), "Terminating".into());
    }
    if object == *current {
        Fate::Unchanged
    } else if is_finished(kind, &object) {
        Fate::Gone
    } else {
        Fate::Marked(object)
    }
}

/// Whether dependents stay although nobody has said so.
pub(super) fn orphans_unasked(kind: &Kind, object: &Value, options: &DeleteOptions) -> bool {
    kind.strategy.lifecycle().orphans
        && (options.propagation.is_none() && options.orphan.is_none())
        && !(is_deleting(object) || meta_list(object, "finalizers").contains(&"foregroundDeletion"))
}

/// Whether nothing keeps a deleted object any more.
pub(super) fn is_finished(kind: &Kind, object: &Value) -> bool {
    let grace = object.at("/metadata/deletionGracePeriodSeconds").and_then(Value::as_i64);
    is_deleting(object)
        && grace.unwrap_or(0) == 0
        && meta_list(object, "finalizers").is_empty()
        && (!kind.strategy.lifecycle().spec_finalizers || spec_finalizers_empty(object))
}

fn spec_finalizers_empty(object: &Value) -> bool {
    object.at("/spec/finalizers").and_then(Value::as_array).is_none_or(Vec::is_empty)
}

fn mark(object: &mut Value, grace: i64, clock: &Clock) {
    // A shorter time counts from the first deletion.
    let end = meta(object, "deletionTimestamp").parse::<jiff::Timestamp>().ok();
    let left = end.map(|end| end.as_second() - clock.now().as_second());
    let before = object["metadata"]["deletionGracePeriodSeconds"].as_i64();
    let passed = before.zip(left).map_or(0, |(before, left)| before.saturating_sub(left).max(0));
    let later = std::time::Duration::from_secs(u64::try_from(grace.saturating_sub(passed)).unwrap_or(0));
    if !is_deleting(object)
        && let Some(generation) = object.at("/metadata/generation").and_then(Value::as_i64)
    {
        set_meta(object, "generation", generation + 1);
    }
    set_meta(object, "deletionTimestamp", clock.rfc3339_after(later));
    set_meta(object, "deletionGracePeriodSeconds", grace);
}

/// Seconds that the object may go on, if its kind has any.
fn grace_seconds(kind: &Kind, object: &Value, options: &DeleteOptions) -> i64 {
    let Some(configured) = kind.strategy.grace(object) else { return 0 };
    let pending = object.at("/metadata/deletionGracePeriodSeconds").and_then(Value::as_i64);
    let asked = match options.grace {
        Some(seconds) if seconds < 0 => 1,
        Some(seconds) => seconds,
        None => pending.unwrap_or(configured),
    };
    pending.map_or(asked, |p| asked.min(p)).max(0)
}

/// What keeps the object until its dependents have been dealt with.
fn finalizer(options: &DeleteOptions) -> Option<&'static str> {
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
    const OURS: [&str; 2] = ["orphan", "foregroundDeletion"];
    if options.propagation.is_none() && options.orphan.is_none() {
        return;
    }
    let current = meta_list(object, "finalizers");
    let mut finalizers: Vec<String> =
        current.iter().filter(|f| !OURS.contains(f)).map(|f| (*f).to_owned()).collect();
    finalizers.extend(finalizer(options).map(str::to_owned));
    if finalizers.len() != current.len() || !finalizers.iter().all(|f| current.contains(&f.as_str())) {
        set_meta(object, "finalizers", finalizers);
    }
}
