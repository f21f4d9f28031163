//! The statuses that are restored: those that hold state which no controller can observe again.

use kube::ResourceExt;
use kube::api::{DynamicObject, ObjectMeta};
use serde_json::{Value, json};

use super::kind::Kind;
use super::ownership::UidMap;
use super::source::{SourceObject, items, items_mut, remove_fields, set_field};

pub(super) fn needs_status(saved: &SourceObject) -> bool {
    let has_status = saved.at("/status").as_object().is_some_and(|fields| !fields.is_empty());
    saved.kind == Kind::CronJob || (has_status && matches!(saved.kind, Kind::Job | Kind::Custom))
}

/// Returns the status for the new object, whose metadata is `live`.
pub(super) fn restored_status(saved: &SourceObject, live: &ObjectMeta, uids: &UidMap) -> Value {
    match saved.kind {
        Kind::Job => job_status(saved),
        Kind::CronJob => cron_job_status(saved.at("/status"), live, uids),
        _ => custom_status(saved.at("/status").clone()),
    }
}

/// Whether an object that an earlier attempt has created still lacks its saved status. Otherwise its controller has
/// gone on from there, or has started anew.
pub(super) fn awaits_status(kind: Kind, live: &DynamicObject) -> bool {
    match kind.pause_field() {
        Some(field) => live.data["spec"][field] == true && !is_finished(&live.data["status"]),
        None => live.managed_fields().iter().all(|entry| entry.subresource.as_deref() != Some("status")),
    }
}

fn is_finished(status: &Value) -> bool {
    items(&status["conditions"]).iter().any(|condition| {
        matches!(condition["type"].as_str(), Some("Complete" | "Failed")) && condition["status"] == "True"
    })
}

/// Keeps a Job's results. An unfinished Job runs only the remaining pods, and its deadline starts anew.
fn job_status(job: &SourceObject) -> Value {
    let mut status = job.at("/status").clone();
    if is_finished(&status) {
        return status;
    }

    for counter in ["succeeded", "failed"] {
        let uncounted = items(&status["uncountedTerminatedPods"][counter]).len() as u64;
        if uncounted > 0 {
            let total = status[counter].as_u64().unwrap_or_default() + uncounted;
            set_field(&mut status, "", counter, total.into());
        }
    }
    remove_fields(
        &mut status,
        "",
        &["active", "ready", "terminating", "uncountedTerminatedPods", "startTime"],
    );
    status
}

/// Keeps a CronJob's running Jobs, for its `concurrencyPolicy`. Its schedule starts now, or the controller would
/// make up for a run that may have taken place after the backup.
fn cron_job_status(saved: &Value, live: &ObjectMeta, uids: &UidMap) -> Value {
    let mut active = Vec::new();
    for job in items(&saved["active"]) {
        if let Some(uid) = job["uid"].as_str().and_then(|uid| uids.get(uid)) {
            active.push(json!({
                "apiVersion": "batch/v1",
                "kind": "Job",
                "namespace": live.namespace,
                "name": job["name"],
                "uid": uid,
            }));
        }
    }
    json!({
        "active": active,
        "lastScheduleTime": live.creation_timestamp,
        "lastSuccessfulTime": saved["lastSuccessfulTime"],
    })
}

/// Resets `observedGeneration`. The new object's generation is 1, so its operator would take it for reconciled.
fn custom_status(mut status: Value) -> Value {
    reset_generation(&mut status);
    for condition in items_mut(&mut status, "/conditions") {
        reset_generation(condition);
    }
    status
}

fn reset_generation(parent: &mut Value) {
    if parent["observedGeneration"].is_number() {
        set_field(parent, "", "observedGeneration", 0.into());
    }
}
