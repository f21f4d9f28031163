//! Plans the next step of a StorageVersionMigration.

use super::{
    MigratedResourceState, MigrationReconcileInput, ObjectMetadataListPage, REQUIRED_VERBS,
    StorageVersionMigration,
};
use crate::error::{Error, Result};
use crate::runner::{Action, Key, Patch, Plan, Target, revision_of};
use http::StatusCode;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::api::ApiResource;
use serde_json::json;
use std::time::Duration;

/// A phase of a migration, as the type and reason of the condition that reports it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Phase {
    pub(super) type_: &'static str,
    reason: &'static str,
}

const RUNNING: Phase = Phase { type_: "Running", reason: "StorageVersionMigrationInProgress" };
pub(super) const SUCCEEDED: Phase = Phase { type_: "Succeeded", reason: "StorageVersionMigrationSucceeded" };
pub(super) const FAILED: Phase = Phase { type_: "Failed", reason: "StorageVersionMigrationFailed" };

/// How long to wait for the resource to appear in discovery, since its CRD may have been created together
/// with the migration.
const DISCOVERY_TIMEOUT: SignedDuration = SignedDuration::from_mins(1);
const DISCOVERY_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Starts a migration, rewrites its next page of objects, or fails it if its resource cannot be migrated.
pub(super) fn plan(view: &MigrationReconcileInput, now: Timestamp) -> Plan {
    let migration = view.migration.as_ref();
    match &view.target {
        MigratedResourceState::NotServed => {
            if let Some(created) = &migration.metadata.creation_timestamp
                && now.duration_since(created.0) < DISCOVERY_TIMEOUT
            {
                return Plan::nothing().again_after(DISCOVERY_RETRY_INTERVAL);
            }
            transition_to(migration, FAILED, "resource does not exist in discovery", now)
        }
        MigratedResourceState::ReadOnly(ApiResource { group, version, plural, .. }) => {
            let name = format!("{group}/{version}, Resource={plural}");
            let verbs = REQUIRED_VERBS.join(" ");
            let message = format!("resource {name:?} does not support discovery operations: [{verbs}]");
            transition_to(migration, FAILED, &message, now)
        }
        MigratedResourceState::Objects(resource, page) if migration.has_condition(RUNNING.type_) => {
            rewrite(migration, resource, page)
        }
        MigratedResourceState::Objects(_, page) => {
            let mut started = migration.clone();
            if started.status.resource_version.is_empty() {
                started.status.resource_version = page.metadata.resource_version.clone().unwrap_or_default();
            }
            transition_to(&started, RUNNING, "", now)
        }
    }
}

/// Returns the page of objects that is being rewritten, if the migration is running.
pub(super) fn current_page(view: &MigrationReconcileInput) -> Option<&ObjectMetadataListPage> {
    match &view.target {
        MigratedResourceState::Objects(_, page) if view.migration.has_condition(RUNNING.type_) => Some(page),
        _ => None,
    }
}

pub(super) fn is_last_page(page: &ObjectMetadataListPage) -> bool {
    page.metadata.continue_.as_ref().is_none_or(String::is_empty)
}

/// Updates a running migration's status after a page has been rewritten.
pub(super) fn report(view: &MigrationReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
    let Some(page) = current_page(view) else { return Plan::nothing() };
    match outcome {
        Ok(()) if is_last_page(page) => {
            let mut plan = transition_to(&view.migration, SUCCEEDED, "", now);
            // The CRD is patched first, since a migration that has succeeded is not reconciled again.
            if let Some(trim) = trim_stored_versions(view) {
                plan.actions.insert(0, trim);
            }
            plan
        }
        Ok(()) => {
            let mut plan = Plan::nothing().again_after(Duration::ZERO);
            if let Some(progress) = report_progress(&view.migration, page) {
                plan.actions.push(progress);
            }
            plan
        }
        // A 401 is not fatal: the retry may carry a fresh token.
        Err(Error::Rejected(status)) if status.code != StatusCode::UNAUTHORIZED.as_u16() => {
            let message = format!("migration encountered unhandled error: {}", status.message);
            transition_to(&view.migration, FAILED, &message, now)
        }
        Err(_) => Plan::nothing(),
    }
}

/// Puts the number of objects after `page` into the `Running` condition.
fn report_progress(migration: &StorageVersionMigration, page: &ObjectMetadataListPage) -> Option<Action> {
    let remaining = page.metadata.remaining_item_count?;
    let mut next = migration.clone();
    let running = next.status.conditions.iter_mut().find(|condition| condition.type_ == RUNNING.type_)?;
    running.message = format!("{remaining} objects remain");
    Some(Action::UpdateStatus(next.into_served()))
}

/// Removes old versions from a CRD's `storedVersions`.
fn trim_stored_versions(view: &MigrationReconcileInput) -> Option<Action> {
    let crd = view.crd.as_deref()?;
    let start_revision: u64 = view.migration.status.resource_version.parse().ok()?;
    // A CRD that changed during the migration may have a new storage version.
    if revision_of(crd) > start_revision {
        return None;
    }

    let storage_version = crd.spec.versions.iter().find(|version| version.storage)?;
    let desired = [storage_version.name.clone()];
    let current = crd.status.as_ref()?.stored_versions.as_ref()?;
    if *current == desired {
        return None;
    }

    let body = json!({
        "metadata": {"resourceVersion": crd.metadata.resource_version},
        "status": {"storedVersions": desired},
    });
    Some(Patch { target: Target::of(crd), subresource: Some("status"), body }.into())
}

/// Sends an empty patch for each object of a page that has not been written since the migration started.
fn rewrite(
    migration: &StorageVersionMigration,
    resource: &ApiResource,
    page: &ObjectMetadataListPage,
) -> Plan {
    let start_revision = migration.status.resource_version.parse().unwrap_or(u64::MAX);
    let patches = page
        .iter()
        .filter(|object| revision_of(*object) <= start_revision)
        .map(|object| Target::new(resource.clone(), Key::of(object), ""))
        .map(|target| Patch { target, subresource: None, body: json!({}) }.into());
    Plan::of(vec![Action::SlowStart(patches.collect())])
}

/// Sets the condition of a phase. Any other phase ends `Running`.
fn transition_to(migration: &StorageVersionMigration, phase: Phase, message: &str, now: Timestamp) -> Plan {
    let mut next = migration.clone();
    let conditions = &mut next.status.conditions;
    conditions.retain(|existing| existing.type_ != phase.type_);

    for running in conditions.iter_mut().filter(|existing| existing.type_ == RUNNING.type_) {
        running.status = "False".into();
        running.last_transition_time = Time(now);
        // The message has the number of remaining objects, which is out of date after a success.
        if phase == SUCCEEDED {
            running.message.clear();
        }
    }

    conditions.push(Condition {
        type_: phase.type_.into(),
        status: "True".into(),
        reason: phase.reason.into(),
        message: message.into(),
        last_transition_time: Time(now),
        observed_generation: None,
    });
    Plan::of(vec![Action::UpdateStatus(next.into_served())])
}
