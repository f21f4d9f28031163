//! The auto-registration controller, which maintains the `APIService` objects for locally served APIs.

use std::collections::{BTreeMap, HashSet};
use std::sync::Weak;
use std::time::Duration;

use futures::future::join_all;
use kube_api_http::request::DeleteOptions;
use kube_api_http::user::User;
use kube_api_kinds::apply::LiveObject;
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::decode::Decoded;
use kube_api_schema::error::{Error, Result};
use kube_shared_base::Pacer;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::Instant;

use super::api_service::{AUTOMANAGED_LABEL, ApiServiceInfo, SyncPolicy};
use super::status::{self, AvailableCondition};
use super::{GROUP, PLURAL};
use crate::catalog::ServedApiCatalog;
use crate::catalog::aggregated::priority;
use crate::catalog::aggregated::priority::DiscoveryPriority;
use crate::catalog::view::MaterializedView;
use crate::registry::server_write_options;
use crate::registry::{Registry, ResourceRequestContext};

/// The delay before retrying a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The longest interval between two passes that sustained changes cause.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The desired state of a local `APIService`.
#[derive(Debug, Clone, PartialEq)]
struct DesiredApiService {
    sync: SyncPolicy,
    spec: Value,
}

/// The action needed to reconcile one `APIService`.
#[derive(Debug, Clone, PartialEq)]
enum ApiServiceSyncAction {
    Create(DesiredApiService),
    UpdateSpec(Value),
    /// Deletes the `APIService`, with this UID as a precondition.
    Delete(String),
    /// Sets the `Available` condition to true.
    MarkAvailable,
}

/// Reconciles the local `APIService` objects until the registry is dropped.
pub(super) async fn run(
    registry: Weak<Registry>,
    mut existing: MaterializedView<Vec<ApiServiceInfo>>,
    mut changes: watch::Receiver<()>,
) {
    let mut synced = HashSet::new();
    let mut is_first = true;
    let mut pacer = Pacer::new(MAX_PAUSE);
    loop {
        let Some(registry) = registry.upgrade() else { return };
        let started = Instant::now();
        let desired = desired_api_services(&registry.catalog());
        let actions = plan_actions(&desired, &existing.get(), &synced, is_first);
        let pause = pacer.pause_after(started.elapsed());

        let failed = apply_actions(&registry, &actions).await;
        synced.extend(desired.into_keys().filter(|name| !failed.contains(name)));
        // Only the first pass deletes obsolete `onstart` objects, so it is repeated until it succeeds.
        if failed.is_empty() {
            is_first = false;
        }
        drop(registry);

        tokio::time::sleep(pause).await;
        let delay = if failed.is_empty() { Duration::MAX } else { RETRY_DELAY };
        let is_running = tokio::select! {
            is_running = existing.changed() => is_running,
            changed = changes.changed() => changed.is_ok(),
            () = tokio::time::sleep(delay) => true,
        };
        if !is_running {
            return;
        }
    }
}

/// Returns the desired `APIService` of every locally served group version, by name.
fn desired_api_services(catalog: &ServedApiCatalog) -> BTreeMap<String, DesiredApiService> {
    let mut desired = BTreeMap::new();

    let mut seen = HashSet::new();
    for kind in catalog.kinds.iter().filter(|kind| kind.group != GROUP) {
        let is_new_version = seen.insert((&kind.group, &kind.version));
        if !is_new_version {
            continue;
        }
        // A group version that is not built in belongs to a CRD, which can come and go at any time.
        let (priority, sync) = match priority::builtin(&kind.group, &kind.version) {
            Some(priority) => (priority, SyncPolicy::OnStart),
            None => (priority::CRD_DEFAULT, SyncPolicy::Always),
        };
        let spec = spec(&kind.group, &kind.version, priority);
        let name = format!("{}.{}", kind.version, kind.group);
        desired.insert(name, DesiredApiService { sync, spec });
    }

    for api in catalog.apis.iter().filter(|api| api.is_auto_registered && api.group != GROUP) {
        let spec = spec(&api.group, &api.version, api.priority);
        let name = format!("{}.{}", api.version, api.group);
        desired.insert(name, DesiredApiService { sync: SyncPolicy::OnStart, spec });
    }
    desired
}

fn spec(group: &str, version: &str, priority: DiscoveryPriority) -> Value {
    let mut spec = json!({
        "version": version,
        "groupPriorityMinimum": priority.group,
        "versionPriority": priority.version,
    });
    if !group.is_empty() {
        spec["group"] = group.into();
    }
    spec
}

/// Plans the reconcile actions. Deletions and edits by users are kept except under [`SyncPolicy::Always`]; any other
/// `APIService` is synced only once, while it is not in `synced`. A Service set by a user is kept, so that an
/// external metrics server can replace the built-in metrics API.
fn plan_actions(
    desired: &BTreeMap<String, DesiredApiService>,
    existing: &[ApiServiceInfo],
    synced: &HashSet<String>,
    is_first: bool,
) -> Vec<(String, ApiServiceSyncAction)> {
    let mut actions = Vec::new();

    let existing_names: HashSet<&String> = existing.iter().map(|api_service| &api_service.name).collect();
    for (name, api_service) in desired {
        let needs_sync = api_service.sync == SyncPolicy::Always || !synced.contains(name);
        if needs_sync && !existing_names.contains(name) {
            actions.push((name.clone(), ApiServiceSyncAction::Create(api_service.clone())));
        }
    }

    for api_service in existing {
        let name = &api_service.name;
        let desired = desired.get(name);
        // Only desired names are ever added to `synced`, so an obsolete object has its one sync in the first pass.
        let is_first_sync = if desired.is_some() { !synced.contains(name) } else { is_first };
        if let Some(action) = plan_for_existing(api_service, desired, is_first_sync) {
            actions.push((name.clone(), action));
        }
    }
    actions
}

fn plan_for_existing(
    existing: &ApiServiceInfo,
    desired: Option<&DesiredApiService>,
    is_first_sync: bool,
) -> Option<ApiServiceSyncAction> {
    let is_managed = match existing.sync {
        Some(SyncPolicy::Always) => true,
        Some(SyncPolicy::OnStart) => is_first_sync && !existing.is_remote(),
        None => false,
    };
    if is_managed {
        let Some(desired) = desired else { return Some(ApiServiceSyncAction::Delete(existing.uid.clone())) };
        if desired.spec != existing.spec {
            return Some(ApiServiceSyncAction::UpdateSpec(desired.spec.clone()));
        }
    }

    // The condition of an API behind a Service is written by its availability monitor.
    if existing.is_remote() || existing.has_condition(&AvailableCondition::LOCAL) {
        return None;
    }
    Some(ApiServiceSyncAction::MarkAvailable)
}

/// Applies the actions concurrently, and returns the names of the `APIService`s whose action must be retried.
async fn apply_actions(registry: &Registry, actions: &[(String, ApiServiceSyncAction)]) -> HashSet<String> {
    let writes = actions.iter().map(|(name, action)| apply_action(registry, name, action));
    join_all(writes).await.into_iter().flatten().collect()
}

/// Applies an action, and returns the `APIService` name if the action must be retried.
async fn apply_action(registry: &Registry, name: &str, action: &ApiServiceSyncAction) -> Option<String> {
    match try_apply_action(registry, name, action).await {
        // Another writer won the race. The watch delivers its change, which triggers another reconcile.
        Ok(()) | Err(Error::AlreadyExists(_) | Error::Conflict { .. } | Error::NotFound(_)) => None,
        Err(error) => {
            tracing::warn!(name, %error, "failed to write APIService, will retry");
            Some(name.to_owned())
        }
    }
}

async fn try_apply_action(registry: &Registry, name: &str, action: &ApiServiceSyncAction) -> Result<()> {
    let subject = ResourceRequestContext::new(&registry.kind(GROUP, "v1", PLURAL)?, "", name, User::server());
    let options = server_write_options()?;
    match action {
        ApiServiceSyncAction::Create(DesiredApiService { sync, spec }) => {
            let labels = json!({AUTOMANAGED_LABEL: sync.label()});
            let object = json!({
                "kind": "APIService",
                "apiVersion": format!("{GROUP}/v1"),
                "metadata": {"name": name, "labels": labels},
                "spec": spec,
            });
            let body = Decoded { value: object, duplicates: Vec::new() };
            registry.create(&subject, body, &options).await?;
        }
        ApiServiceSyncAction::UpdateSpec(spec) => {
            let part = ResourceOrSubresource::MainResource;
            registry
                .guaranteed_update(&subject, part, &options, |live: &LiveObject| {
                    let mut object = live.object.clone();
                    object["spec"] = spec.clone();
                    Ok(object.into())
                })
                .await?;
        }
        ApiServiceSyncAction::Delete(uid) => {
            let options = DeleteOptions { uid: Some(uid.clone()), ..DeleteOptions::default() };
            registry.delete(&subject, &options).await?;
        }
        ApiServiceSyncAction::MarkAvailable => {
            status::write(registry, name, &AvailableCondition::LOCAL).await?
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn desired_api_services(sync_always: bool) -> BTreeMap<String, DesiredApiService> {
        let spec = spec("a", "v1", DiscoveryPriority { group: 1, version: 1 });
        let sync = if sync_always { SyncPolicy::Always } else { SyncPolicy::OnStart };
        BTreeMap::from([("v1.a".to_owned(), DesiredApiService { sync, spec })])
    }

    fn existing_api_service(name: &str, managed: &str, more: Value) -> ApiServiceInfo {
        let mut spec = spec("a", "v1", DiscoveryPriority { group: 1, version: 1 });
        for (key, value) in more.as_object().unwrap() {
            spec[key] = value.clone();
        }
        let condition = json!({"type": "Available", "status": "True", "reason": "Local", "message": status::LOCAL_MESSAGE});
        let labels = json!({AUTOMANAGED_LABEL: managed});
        ApiServiceInfo::new(&json!({
            "metadata": {"name": name, "uid": "u", "labels": labels}, "spec": spec, "status": {"conditions": [condition]},
        }))
    }

    #[test]
    fn auto_register_keeps_user_edits_except_for_crds() {
        let service = json!({"service": {"name": "s"}});
        let other = json!({"versionPriority": 7});
        let desired_spec = desired_api_services(true)["v1.a"].spec.clone();
        let correct = Some(ApiServiceSyncAction::UpdateSpec(desired_spec));
        let delete = Some(ApiServiceSyncAction::Delete("u".to_owned()));
        let create = |sync_always| {
            Some(ApiServiceSyncAction::Create(desired_api_services(sync_always)["v1.a"].clone()))
        };
        // Each case: `sync_always`, the existing `APIService`, whether it was synced before, and the expected
        // action.
        let cases = [
            (true, None, true, create(true)),
            (false, None, false, create(false)),
            (false, None, true, None),
            (true, Some(existing_api_service("v1.a", "true", json!({}))), false, None),
            (true, Some(existing_api_service("v1.a", "true", other.clone())), true, correct.clone()),
            (false, Some(existing_api_service("v1.a", "onstart", other.clone())), false, correct),
            (false, Some(existing_api_service("v1.a", "onstart", other.clone())), true, None),
            (false, Some(existing_api_service("v1.a", "onstart", service)), false, None),
            (true, Some(existing_api_service("v1.a", "", other)), false, None),
            (true, Some(existing_api_service("v1.b", "true", json!({}))), true, delete.clone()),
            (true, Some(existing_api_service("v1.b", "onstart", json!({}))), false, delete),
            (true, Some(existing_api_service("v1.b", "onstart", json!({}))), true, None),
        ];
        for (sync_always, existing, was_synced, expected) in cases {
            let synced = HashSet::from([if was_synced { "v1.a" } else { "" }.to_owned()]);
            let is_about = |name: &str| existing.as_ref().is_none_or(|existing| existing.name == name);
            let all: Vec<ApiServiceInfo> = existing.iter().cloned().collect();
            let mut actions = plan_actions(&desired_api_services(sync_always), &all, &synced, !was_synced);
            actions.retain(|(name, _)| is_about(name));
            assert_eq!(
                actions.pop().map(|(_, action)| action),
                expected,
                "{sync_always} {existing:?} {was_synced}"
            );
        }
    }

    #[test]
    fn auto_register_marks_apiservice_available_once_local() {
        let mut existing = existing_api_service("v1.a", "", json!({}));
        existing.available["reason"] = "ServiceNotFound".into();
        let actions = plan_actions(&desired_api_services(false), &[existing], &HashSet::new(), true);
        assert_eq!(actions, [("v1.a".to_owned(), ApiServiceSyncAction::MarkAvailable)]);
    }
}
