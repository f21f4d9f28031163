//! The next step of a migration.

use super::{Found, Migration, Page, VERBS, View};
use crate::runner::{Action, Key, Patch, Plan, Target, revision_of};
use crate::{Error, Result};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::api::ApiResource;
use serde_json::json;
use std::time::Duration;

/// A condition's type and reason.
type Stage = (&'static str, &'static str);

const RUNNING: Stage = ("Running", "StorageVersionMigrationInProgress");
pub(super) const SUCCEEDED: Stage = ("Succeeded", "StorageVersionMigrationSucceeded");
pub(super) const FAILED: Stage = ("Failed", "StorageVersionMigrationFailed");
/// How long a resource is waited for: its definition may have been made together with the migration.
const PATIENCE: SignedDuration = SignedDuration::from_mins(1);
const RETRY: Duration = Duration::from_secs(5);

pub(super) fn plan(View { migration, found, .. }: &View, now: Timestamp) -> Plan {
    let is_young =
        migration.metadata.creation_timestamp.as_ref().is_some_and(|at| now.duration_since(at.0) < PATIENCE);
    match found {
        Found::Nothing if is_young => Plan::nothing().again_after(RETRY),
        Found::Nothing => enter(migration, FAILED, "resource does not exist in discovery", now),
        Found::ReadOnly(ApiResource { group, version, plural, .. }) => {
            let (name, verbs) = (format!("{group}/{version}, Resource={plural}"), VERBS.join(" "));
            enter(
                migration,
                FAILED,
                &format!("resource {name:?} does not support discovery operations: [{verbs}]"),
                now,
            )
        }
        Found::Objects(resource, page) if migration.is(RUNNING.0) => rewrite(migration, resource, page),
        Found::Objects(_, page) => {
            let mut begun = Migration::clone(migration);
            if begun.status.resource_version.is_empty() {
                begun.status.resource_version = page.metadata.resource_version.clone().unwrap_or_default();
            }
            enter(&begun, RUNNING, "", now)
        }
    }
}

/// The page whose objects the plan writes.
pub(super) fn under_way(view: &View) -> Option<&Page> {
    match &view.found {
        Found::Objects(_, page) if view.migration.is(RUNNING.0) => Some(page),
        _ => None,
    }
}

pub(super) fn report(view: &View, outcome: &Result<()>, now: Timestamp) -> Plan {
    let Some(page) = under_way(view) else { return Plan::nothing() };
    match outcome {
        Ok(()) if page.metadata.continue_.as_ref().is_none_or(String::is_empty) => {
            let mut end = enter(&view.migration, SUCCEEDED, "", now);
            end.actions.splice(..0, trim(view));
            end
        }
        Ok(()) => Plan::nothing().again_after(Duration::ZERO),
        // Who is not let in comes again with a new token.
        Err(Error::Rejected(status)) if status.code != 401 => enter(
            &view.migration,
            FAILED,
            &format!("migration encountered unhandled error: {}", status.message),
            now,
        ),
        Err(_) => Plan::nothing(),
    }
}

/// Takes the old versions out of a CRD's `storedVersions`, unless it has changed during the migration: its storage version may have, too.
fn trim(View { migration, definition, .. }: &View) -> Option<Action> {
    let begin: u64 = migration.status.resource_version.parse().ok()?;
    let crd = definition.as_deref().filter(|crd| revision_of(*crd) <= begin)?;
    let stored = [crd.spec.versions.iter().find(|version| version.storage)?.name.clone()];
    let body = json!({"metadata": {"resourceVersion": crd.metadata.resource_version}, "status": {"storedVersions": stored}});
    let known = crd.status.as_ref()?.stored_versions.as_ref()?;
    (*known != stored).then(|| Patch { target: Target::of(crd), subresource: Some("status"), body }.into())
}

fn rewrite(migration: &Migration, resource: &ApiResource, page: &Page) -> Plan {
    let begin = migration.status.resource_version.parse().unwrap_or(u64::MAX);
    let old = page.iter().filter(|object| revision_of(*object) <= begin);
    let targets = old.map(|object| Target::new(resource.clone(), Key::of(object), ""));
    let patches = targets.map(|target| Patch { target, subresource: None, body: json!({}) }.into());
    Plan::of(vec![Action::SlowStart(patches.collect())])
}

fn enter(migration: &Migration, (type_, reason): Stage, message: &str, now: Timestamp) -> Plan {
    let mut next = migration.clone();
    let conditions = &mut next.status.conditions;
    conditions.retain(|known| known.type_ != type_);
    for running in conditions.iter_mut().filter(|known| known.type_ == RUNNING.0) {
        (running.status, running.last_transition_time) = ("False".into(), Time(now));
    }
    let [type_, status, reason, message] = [type_, "True", reason, message].map(str::to_owned);
    conditions.push(Condition {
        type_,
        status,
        reason,
        message,
        last_transition_time: Time(now),
        observed_generation: None,
    });
    Plan::of(vec![Action::UpdateStatus(next.into_served())])
}
