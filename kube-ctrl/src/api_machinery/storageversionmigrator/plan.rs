//! Plans the next step of a StorageVersionMigration.

use super::{
    MigratedResourceState, MigrationReconcileInput, ObjectMetadataListPage, REQUIRED_VERBS,
    StorageVersionMigration,
};
use crate::error::{Error, Result};
use crate::runner::{Action, Key, Patch, Plan, Target, revision_of};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::api::ApiResource;
use serde_json::json;
use std::time::Duration;

/// A condition's type and reason.
type MigrationConditionReason = (&'static str, &'static str);

const RUNNING: MigrationConditionReason = ("Running", "StorageVersionMigrationInProgress");
pub(super) const SUCCEEDED: MigrationConditionReason = ("Succeeded", "StorageVersionMigrationSucceeded");
pub(super) const FAILED: MigrationConditionReason = ("Failed", "StorageVersionMigrationFailed");
/// How long to wait for the resource to appear in discovery, since its CRD may have been created together
/// with the migration.
const DISCOVERY_TIMEOUT: SignedDuration = SignedDuration::from_mins(1);
const DISCOVERY_RETRY_INTERVAL: Duration = Duration::from_secs(5);

pub(super) fn plan(
    MigrationReconcileInput { migration, target: found, .. }: &MigrationReconcileInput,
    now: Timestamp,
) -> Plan {
    let is_recent = migration
        .metadata
        .creation_timestamp
        .as_ref()
        .is_some_and(|at| now.duration_since(at.0) < DISCOVERY_TIMEOUT);
    match found {
        MigratedResourceState::NotServed if is_recent => {
            Plan::nothing().again_after(DISCOVERY_RETRY_INTERVAL)
        }
        MigratedResourceState::NotServed => {
            transition_to(migration, FAILED, "resource does not exist in discovery", now)
        }
        MigratedResourceState::ReadOnly(ApiResource { group, version, plural, .. }) => {
            let name = format!("{group}/{version}, Resource={plural}");
            let verbs = REQUIRED_VERBS.join(" ");
            transition_to(
                migration,
                FAILED,
                &format!("resource {name:?} does not support discovery operations: [{verbs}]"),
                now,
            )
        }
        MigratedResourceState::Objects(resource, page) if migration.has_condition(RUNNING.0) => {
            rewrite(migration, resource, page)
        }
        MigratedResourceState::Objects(_, page) => {
            let mut begun = StorageVersionMigration::clone(migration);
            if begun.status.resource_version.is_empty() {
                begun.status.resource_version = page.metadata.resource_version.clone().unwrap_or_default();
            }
            transition_to(&begun, RUNNING, "", now)
        }
    }
}

/// Returns the page of objects that is being rewritten, if the migration is running.
pub(super) fn current_page(view: &MigrationReconcileInput) -> Option<&ObjectMetadataListPage> {
    match &view.target {
        MigratedResourceState::Objects(_, page) if view.migration.has_condition(RUNNING.0) => Some(page),
        _ => None,
    }
}

pub(super) fn report(view: &MigrationReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
    let Some(page) = current_page(view) else { return Plan::nothing() };
    match outcome {
        Ok(()) if page.metadata.continue_.as_ref().is_none_or(String::is_empty) => {
            let mut end = transition_to(&view.migration, SUCCEEDED, "", now);
            end.actions.splice(..0, trim_stored_versions(view));
            end
        }
        Ok(()) => {
            Plan::of(report_progress(&view.migration, page).into_iter().collect()).again_after(Duration::ZERO)
        }
        // A 401 is not fatal: the retry may carry a fresh token.
        Err(Error::Rejected(status)) if status.code != 401 => transition_to(
            &view.migration,
            FAILED,
            &format!("migration encountered unhandled error: {}", status.message),
            now,
        ),
        Err(_) => Plan::nothing(),
    }
}

/// Puts the number of objects after `page` into the `Running` condition.
fn report_progress(migration: &StorageVersionMigration, page: &ObjectMetadataListPage) -> Option<Action> {
    let mut next = migration.clone();
    let running = next.status.conditions.iter_mut().find(|condition| condition.type_ == RUNNING.0)?;
    running.message = format!("{} objects remain", page.metadata.remaining_item_count?);
    Some(Action::UpdateStatus(next.into_served()))
}

/// Removes old versions from a CRD's `storedVersions`, unless the CRD changed during the migration and may
/// have a new storage version.
fn trim_stored_versions(
    MigrationReconcileInput { migration, crd: definition, .. }: &MigrationReconcileInput,
) -> Option<Action> {
    let begin: u64 = migration.status.resource_version.parse().ok()?;
    let crd = definition.as_deref().filter(|crd| revision_of(*crd) <= begin)?;
    let stored = [crd.spec.versions.iter().find(|version| version.storage)?.name.clone()];
    let body = json!({"metadata": {"resourceVersion": crd.metadata.resource_version}, "status": {"storedVersions": stored}});
    let current = crd.status.as_ref()?.stored_versions.as_ref()?;
    (*current != stored).then(|| Patch { target: Target::of(crd), subresource: Some("status"), body }.into())
}

fn rewrite(
    migration: &StorageVersionMigration,
    resource: &ApiResource,
    page: &ObjectMetadataListPage,
) -> Plan {
    let begin = migration.status.resource_version.parse().unwrap_or(u64::MAX);
    let old = page.iter().filter(|object| revision_of(*object) <= begin);
    let targets = old.map(|object| Target::new(resource.clone(), Key::of(object), ""));
    let patches = targets.map(|target| Patch { target, subresource: None, body: json!({}) }.into());
    Plan::of(vec![Action::SlowStart(patches.collect())])
}

fn transition_to(
    migration: &StorageVersionMigration,
    (type_, reason): MigrationConditionReason,
    message: &str,
    now: Timestamp,
) -> Plan {
    let mut next = migration.clone();
    let conditions = &mut next.status.conditions;
    conditions.retain(|existing| existing.type_ != type_);
    for running in conditions.iter_mut().filter(|existing| existing.type_ == RUNNING.0) {
        running.status = "False".into();
        running.last_transition_time = Time(now);
        if type_ == SUCCEEDED.0 {
            running.message.clear();
        }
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
