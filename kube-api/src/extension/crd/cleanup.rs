//! The CRD finalizer, which deletes the custom resources of a terminating CRD.

use std::sync::{Arc, Weak};
use std::time::Duration;

use kube_api_http::request::{DeleteOptions, ListOptions, QueryParams, WriteOptions};
use kube_api_kinds::apply::LiveObject;
use kube_api_kinds::crd::CLEANUP_FINALIZER;
use kube_api_kinds::crd::conditions::{self, ConditionState};
use kube_api_kinds::custom_resource::crd_kinds::CrdKinds;
use kube_api_kinds::kinds::{Kind, NoRules, ResourceOrSubresource};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{is_deleting, meta, meta_list, set_meta};
use serde_json::Value;

use crate::registry::{Registry, ResourceRequestContext};

/// The initial and maximum backoff while waiting for custom resources that are held by finalizers. The
/// backoff doubles each time.
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(8);

/// The outcome of one cleanup attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cleanup {
    /// Nothing is left to do: the finalizer has been removed, or the CRD or the server is gone.
    Finished,
    /// Custom resources remain, or the attempt has failed.
    Retry,
}

/// Starts deleting a CRD's custom resources in the background, unless that is already in progress.
pub(super) fn spawn(
    registry: &Arc<Registry>,
    crd: ResourceRequestContext,
    crd_summary: &Value,
    kinds: &CrdKinds,
) {
    if !meta_list(crd_summary, "finalizers").contains(&CLEANUP_FINALIZER) {
        return;
    }
    let uid = meta(crd_summary, "uid").to_owned();
    let is_new = registry.finalizing_crds.lock().insert(uid.clone());
    if !is_new {
        return;
    }

    let kind = owned_kind(registry, kinds);
    let registry = Arc::downgrade(registry);
    tokio::spawn(async move {
        let mut backoff = INITIAL_BACKOFF;
        while try_finalize(&registry, &crd, &uid, kind.as_ref()).await == Cleanup::Retry {
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
        if let Some(registry) = registry.upgrade() {
            registry.finalizing_crds.lock().remove(&uid);
        }
    });
}

/// Returns the kind whose objects are deleted with the CRD. Returns `None` if the storage is shared with a
/// built-in kind, which owns those objects.
fn owned_kind(registry: &Registry, kinds: &CrdKinds) -> Option<Arc<Kind>> {
    let stored = kinds.storage.as_ref()?;
    let catalog = registry.catalog();
    let is_shared = catalog.kinds.iter().any(|kind| {
        kind.storage.group == stored.storage.group
            && kind.storage.plural == stored.storage.plural
            && !kinds.served.iter().any(|own| Arc::ptr_eq(own, kind))
    });
    if is_shared || catalog.cache(stored).is_none() {
        return None;
    }
    Some(without_converter(stored))
}

/// Returns the kind without its converter, so that a conversion webhook that is already gone cannot block deletion.
fn without_converter(kind: &Arc<Kind>) -> Arc<Kind> {
    match kind.converter() {
        Some(_) => Arc::new(Kind { rules: Arc::new(NoRules), ..Kind::clone(kind) }),
        None => Arc::clone(kind),
    }
}

/// Makes one cleanup attempt, and logs its failure.
async fn try_finalize(
    registry: &Weak<Registry>,
    crd: &ResourceRequestContext,
    uid: &str,
    kind: Option<&Arc<Kind>>,
) -> Cleanup {
    let Some(registry) = registry.upgrade() else { return Cleanup::Finished };
    let cleaned = match is_still_terminating(&registry, crd, uid).await {
        Ok(true) => delete_instances(&registry, crd, kind).await,
        Ok(false) => return Cleanup::Finished,
        Err(error) => Err(error),
    };

    match cleaned {
        Ok(outcome) => outcome,
        Err(Error::NotFound(_)) => Cleanup::Finished,
        Err(error) => {
            tracing::warn!(
                name = crd.name,
                %error,
                "failed to delete custom resources of terminating CRD, will retry"
            );
            Cleanup::Retry
        }
    }
}

/// Whether the CRD with this UID is still terminating. It may have been deleted and recreated under the same name.
async fn is_still_terminating(registry: &Registry, crd: &ResourceRequestContext, uid: &str) -> Result<bool> {
    let stored = registry.get(crd).await?.value(&crd.kind)?;
    Ok(meta(&stored, "uid") == uid && is_deleting(&stored))
}

/// Deletes all objects of `kind`, and removes the CRD's finalizer once none is left.
async fn delete_instances(
    registry: &Registry,
    crd: &ResourceRequestContext,
    kind: Option<&Arc<Kind>>,
) -> Result<Cleanup> {
    let Some(kind) = kind else {
        let never_established = ConditionState {
            status: "False",
            reason: "NeverEstablished",
            message: "resource was never established",
        };
        finish_cleanup(registry, crd, never_established).await?;
        return Ok(Cleanup::Finished);
    };

    let all = ResourceRequestContext::new(kind, "", "", crd.user.clone());
    let everything = ListOptions::parse(&QueryParams::default(), false)?;
    // Skip admission, because the webhooks for custom resources are often deleted before the resources.
    let options = DeleteOptions { skip_admission: true, ..DeleteOptions::default() };
    let page = registry.list(&all, &everything).await?;
    registry.delete_collection(&all, &page, &options, None).await?;

    // An object with finalizers outlasts its deletion, so only another list shows whether all are gone.
    if registry.list(&all, &everything).await?.entries.is_empty() {
        let completed = ConditionState {
            status: "False",
            reason: "InstanceDeletionCompleted",
            message: "removed all instances",
        };
        finish_cleanup(registry, crd, completed).await?;
        return Ok(Cleanup::Finished);
    }

    let ongoing = ConditionState {
        status: "True",
        reason: "InstanceDeletionInProgress",
        message: "CustomResource deletion is in progress",
    };
    update_crd(registry, crd, |crd| {
        conditions::set_condition(crd, "Terminating", ongoing, &registry.config.clock.rfc3339());
    })
    .await?;
    Ok(Cleanup::Retry)
}

/// Records the outcome in the `Terminating` condition and removes the cleanup finalizer.
async fn finish_cleanup(
    registry: &Registry,
    crd: &ResourceRequestContext,
    state: ConditionState<'_>,
) -> Result<()> {
    let now = registry.config.clock.rfc3339();
    update_crd(registry, crd, |crd| {
        conditions::set_condition(crd, "Terminating", state, &now);
    })
    .await?;
    update_crd(registry, crd, |crd| {
        let finalizers = meta_list(crd, "finalizers").into_iter().filter(|name| *name != CLEANUP_FINALIZER);
        let finalizers: Vec<String> = finalizers.map(str::to_owned).collect();
        set_meta(crd, "finalizers", finalizers);
    })
    .await
}

/// Updates the status or the finalizers of a CRD.
async fn update_crd(
    registry: &Registry,
    crd: &ResourceRequestContext,
    edit: impl Fn(&mut Value) + Send + Sync,
) -> Result<()> {
    let options = WriteOptions::parse(&QueryParams::default())?;
    registry
        .guaranteed_update(crd, ResourceOrSubresource::Status, &options, |live: &LiveObject| {
            let mut object = live.object.clone();
            edit(&mut object);
            Ok(object.into())
        })
        .await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use kube_store::{MemoryStore, StoreExt};
    use serde_json::json;

    use super::*;
    use kube_api_http::config::Config;
    use kube_api_http::user::User;
    use kube_api_kinds::kinds::Kinds;
    use kube_api_storage::keys;

    #[tokio::test]
    async fn crd_cleanup_spares_objects_of_recreated_crd() {
        let store = Arc::new(MemoryStore::new());
        let kinds = Arc::clone(Kinds::builtin());
        let find = |group, plural| Arc::clone(kinds.find(group, "v1", plural).unwrap());
        let definitions = find(kube_api_kinds::crd::GROUP, kube_api_kinds::crd::PLURAL);
        let objects = find("", "configmaps");
        let put = async |kind: &Kind, namespace, object: Value| {
            let key = keys::key(kind, namespace, meta(&object, "name"));
            store.put(key, object.to_string()).await.unwrap();
        };
        put(&definitions, "", json!({"metadata": {"name": "d", "uid": "new"}})).await;
        put(&objects, "n", json!({"metadata": {"name": "a", "namespace": "n"}})).await;
        let registry =
            Arc::new(Registry::start(store.clone(), Arc::clone(&kinds), Config::default(), Vec::new()));
        for name in ["d", "gone"] {
            let crd = ResourceRequestContext::new(&definitions, "", name, User::server());
            let done = try_finalize(&Arc::downgrade(&registry), &crd, "old", Some(&objects)).await;
            assert_eq!(done, Cleanup::Finished, "{name}");
        }
        assert!(registry.find(&objects, "n", "a").await.unwrap().is_some());
    }
}
