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

use super::api_service::{AUTOMANAGED_LABEL, ApiServiceInfo};
use super::{GROUP, PLURAL, status};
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
    /// Whether the `APIService` is recreated and corrected after every change, rather than only at startup.
    sync_always: bool,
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
        let writes = actions.iter().map(|(name, action)| apply_action(&registry, name, action));
        let failed: HashSet<String> = join_all(writes).await.into_iter().flatten().collect();
        synced.extend(desired.into_keys().filter(|name| !failed.contains(name)));
        is_first &= !failed.is_empty();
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
    let mut seen = HashSet::new();
    let local = catalog.kinds.iter().filter(|kind| seen.insert((&kind.group, &kind.version))).map(|kind| {
        let builtin = priority::builtin(&kind.group, &kind.version);
        (
            kind.group.as_ref(),
            kind.version.as_ref(),
            builtin.unwrap_or(priority::CRD_DEFAULT),
            builtin.is_none(),
        )
    });
    let in_process = catalog.apis.iter().filter(|api| api.is_auto_registered);
    let in_process = in_process.map(|api| (api.group.as_str(), api.version.as_str(), api.priority, false));
    let all = local.chain(in_process).filter(|(group, ..)| *group != GROUP);
    all.map(|(group, version, priority, sync_always)| {
        (
            format!("{version}.{group}"),
            DesiredApiService { sync_always, spec: spec(group, version, priority) },
        )
    })
    .collect()
}

fn spec(group: &str, version: &str, priority: DiscoveryPriority) -> Value {
    let mut spec = json!({
        "version": version, "groupPriorityMinimum": priority.group, "versionPriority": priority.version,
    });
    if !group.is_empty() {
        spec["group"] = group.into();
    }
    spec
}

/// Plans the reconcile actions. Deletions and edits by users are kept unless `sync_always` is set; any other
/// `APIService` is synced only once, while it is not in `synced`. A Service set by a user is kept, so that an
/// external metrics server can replace the built-in metrics API.
fn plan_actions(
    desired: &BTreeMap<String, DesiredApiService>,
    existing: &[ApiServiceInfo],
    synced: &HashSet<String>,
    is_first: bool,
) -> Vec<(String, ApiServiceSyncAction)> {
    let names: HashSet<&String> = existing.iter().map(|api_service| &api_service.name).collect();
    let missing = desired.iter().filter(|(name, api_service)| {
        !names.contains(*name) && (api_service.sync_always || !synced.contains(*name))
    });
    let create =
        missing.map(|(name, api_service)| (name.clone(), ApiServiceSyncAction::Create(api_service.clone())));
    let others = existing.iter().filter_map(|api_service| {
        let is_new = if desired.contains_key(&api_service.name) {
            !synced.contains(&api_service.name)
        } else {
            is_first
        };
        let is_managed = api_service.managed == "true"
            || api_service.managed == "onstart" && is_new && !api_service.is_remote();
        let action = match desired.get(&api_service.name) {
            None if is_managed => ApiServiceSyncAction::Delete(api_service.uid.clone()),
            Some(desired) if is_managed && desired.spec != api_service.spec => {
                ApiServiceSyncAction::UpdateSpec(desired.spec.clone())
            }
            _ if !api_service.is_remote()
                && !api_service.has_condition("True", "Local", status::LOCAL_MESSAGE) =>
            {
                ApiServiceSyncAction::MarkAvailable
            }
            _ => return None,
        };
        Some((api_service.name.clone(), action))
    });
    create.chain(others).collect()
}

/// Applies an action, and returns the `APIService` name if the action must be retried.
async fn apply_action(registry: &Registry, name: &str, action: &ApiServiceSyncAction) -> Option<String> {
    match try_apply_action(registry, name, action).await {
        // Another writer won the race. The watch delivers its change, which triggers another reconcile.
        Ok(()) | Err(Error::AlreadyExists(_) | Error::Conflict { .. } | Error::NotFound(_)) => None,
        Err(error) => {
            tracing::warn!(name, %error, "failed to write APIService");
            Some(name.to_owned())
        }
    }
}

async fn try_apply_action(registry: &Registry, name: &str, action: &ApiServiceSyncAction) -> Result<()> {
    let subject = ResourceRequestContext::new(&registry.kind(GROUP, "v1", PLURAL)?, "", name, User::server());
    let options = server_write_options()?;
    match action {
        ApiServiceSyncAction::Create(DesiredApiService { sync_always, spec }) => {
            let labels = json!({AUTOMANAGED_LABEL: if *sync_always { "true" } else { "onstart" }});
            let object = json!({
                "kind": "APIService", "apiVersion": format!("{GROUP}/v1"), "metadata": {"name": name, "labels": labels},
                "spec": spec,
            });
            let body = Decoded { value: object, duplicates: Vec::new() };
            registry.create(&subject, body, &options).await.map(drop)
        }
        ApiServiceSyncAction::UpdateSpec(spec) => {
            let make = |live: &LiveObject| {
                let mut object = live.object.clone();
                object["spec"] = spec.clone();
                Ok(object.into())
            };
            registry
                .guaranteed_update(&subject, ResourceOrSubresource::MainResource, &options, make)
                .await
                .map(drop)
        }
        ApiServiceSyncAction::Delete(uid) => {
            let options = DeleteOptions { uid: Some(uid.clone()), ..DeleteOptions::default() };
            registry.delete(&subject, &options).await.map(drop)
        }
        ApiServiceSyncAction::MarkAvailable => {
            status::write(registry, name, ["True", "Local", status::LOCAL_MESSAGE]).await
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn desired_api_services(sync_always: bool) -> BTreeMap<String, DesiredApiService> {
        let spec = spec("a", "v1", DiscoveryPriority { group: 1, version: 1 });
        BTreeMap::from([("v1.a".to_owned(), DesiredApiService { sync_always, spec })])
    }

    fn existing_api_service(name: &str, managed: &str, more: Value) -> ApiServiceInfo {
        let mut spec = spec("a", "v1", DiscoveryPriority { group: 1, version: 1 });
        more.as_object().into_iter().flatten().for_each(|(key, value)| spec[key] = value.clone());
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
