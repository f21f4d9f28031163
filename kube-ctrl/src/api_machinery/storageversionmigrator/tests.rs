use super::plan::{plan, report};
use super::{MigratedResourceState, MigrationReconcileInput, StorageVersionMigration};
use crate::runner::{Action, Plan};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::api::ApiResource;
use kube::core::Status;
use serde_json::{from_value, json};
use std::sync::Arc;

const BEGIN: Timestamp = Timestamp::UNIX_EPOCH;

fn view(is_running: bool, found: MigratedResourceState) -> MigrationReconcileInput {
    let running = json!({"type": "Running", "status": "True", "lastTransitionTime": BEGIN});
    let status =
        if is_running { json!({"resourceVersion": "5", "conditions": [running]}) } else { json!({}) };
    let migration = json!({"metadata": {"creationTimestamp": BEGIN}, "status": status});
    MigrationReconcileInput { migration: Arc::new(from_value(migration).unwrap()), target: found, crd: None }
}

fn page(token: &str) -> MigratedResourceState {
    let items = [("old", "5"), ("new", "6")]
        .map(|(name, at)| json!({"metadata": {"name": name, "resourceVersion": at}}));
    let page = json!({"metadata": {"resourceVersion": "7", "continue": token}, "items": items});
    MigratedResourceState::Objects(ApiResource::erase::<Secret>(&()), from_value(page).unwrap())
}

fn summarize(actions: &[Action]) -> String {
    let describe = |action: &Action| match action {
        Action::SlowStart(all) => summarize(all),
        Action::Patch(patch) => patch.target.key.name.clone(),
        Action::UpdateStatus(object) => {
            let status = &object.get::<StorageVersionMigration>().unwrap().status;
            let holding = status.conditions.iter().filter(|known| known.status == "True");
            holding.fold(status.resource_version.clone(), |all, known| all + " " + &known.type_)
        }
        other => panic!("{other:?}"),
    };
    actions.iter().map(describe).collect()
}

#[track_caller]
fn check(plan: Plan, expected: &str) {
    assert_eq!(summarize(&plan.actions) + plan.requeue.map_or("", |_| "again"), expected);
}

#[test]
fn storage_migration_advances_through_its_conditions() {
    check(plan(&view(false, MigratedResourceState::NotServed), BEGIN), "again");
    check(plan(&view(false, MigratedResourceState::NotServed), Timestamp::constant(60, 0)), " Failed");
    check(
        plan(&view(false, MigratedResourceState::ReadOnly(ApiResource::erase::<Secret>(&()))), BEGIN),
        " Failed",
    );
    check(plan(&view(false, page("")), BEGIN), "7 Running");
    check(report(&view(false, page("")), &Ok(()), BEGIN), "");
    check(plan(&view(true, page("")), BEGIN), "old");
    check(report(&view(true, page("more")), &Ok(()), BEGIN), "again");
    check(report(&view(true, page("")), &Ok(()), BEGIN), "5 Succeeded");
}

#[test]
fn storage_migration_fails_only_on_non_retryable_error() {
    for (code, expected) in [(422, "5 Failed"), (401, ""), (409, ""), (429, ""), (503, "")] {
        let error = kube::Error::Api(Status::failure("no", "").with_code(code).boxed());
        check(report(&view(true, page("")), &Err(error.into()), BEGIN), expected);
    }
}

#[test]
fn running_migration_reports_the_remaining_objects() {
    let MigratedResourceState::Objects(resource, mut page) = page("more") else { panic!() };
    page.metadata.remaining_item_count = Some(400);
    let plan = report(&view(true, MigratedResourceState::Objects(resource, page)), &Ok(()), BEGIN);
    let [Action::UpdateStatus(object)] = &plan.actions[..] else { panic!("{plan:?}") };
    let status = &object.get::<StorageVersionMigration>().unwrap().status;
    assert_eq!(status.conditions[0].message, "400 objects remain");
}
