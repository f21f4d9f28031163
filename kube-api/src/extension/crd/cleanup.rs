//! What becomes of objects whose definition is deleted.

use std::sync::{Arc, Weak};
use std::time::Duration;

use kube_api_kinds::apply::Live;
use kube_api_kinds::crd::rows::Rows;
use kube_api_kinds::crd::{CLEANUP, conditions};
use kube_api_kinds::kinds::{Kind, Part, Plain};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{is_deleting, meta, meta_list, set_meta};
use kube_api_storage::request::{DeleteOptions, ListOptions, Query, WriteOptions};
use serde_json::Value;

use crate::registry::{Proposal, Registry, Subject};

/// How long objects that somebody else keeps are waited for before they are looked at again; twice as long each time, up to the last.
const PAUSE: Duration = Duration::from_millis(500);
const LAST_PAUSE: Duration = Duration::from_secs(8);

/// Begins to delete the objects of a definition in the background, if nobody does.
pub(super) fn begin(registry: &Arc<Registry>, definition: Subject, outline: &Value, rows: &Arc<Rows>) {
    if !meta_list(outline, "finalizers").contains(&CLEANUP) {
        return;
    }
    let uid = meta(outline, "uid").to_owned();
    if !registry.cleaning.lock().insert(uid.clone()) {
        return;
    }
    let (registry, kind) = (Arc::downgrade(registry), owned(registry, rows));
    tokio::spawn(async move {
        let mut pause = PAUSE;
        while let Some(false) = attempt(&registry, &definition, &uid, kind.as_ref()).await {
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(LAST_PAUSE);
        }
        if let Some(registry) = registry.upgrade() {
            registry.cleaning.lock().remove(&uid);
        }
    });
}

/// The kind whose objects go with the definition. Where a kind is served that no definition made, the objects are those of that one.
fn owned(registry: &Registry, rows: &Rows) -> Option<Arc<Kind>> {
    let (stored, catalog) = (rows.stored.as_ref()?, registry.catalog());
    catalog.cache(stored)?;
    let is_shared = catalog.kinds.iter().any(|kind| {
        (&kind.storage.group, &kind.storage.plural) == (&stored.storage.group, &stored.storage.plural)
            && !rows.served.iter().any(|own| Arc::ptr_eq(own, kind))
    });
    (!is_shared).then(|| unconverted(stored))
}

/// Objects can go as they are stored: a webhook that is gone already must not keep them.
fn unconverted(kind: &Arc<Kind>) -> Arc<Kind> {
    match kind.strategy.converter() {
        Some(_) => Arc::new(Kind { strategy: Arc::new(Plain), ..Kind::clone(kind) }),
        None => Arc::clone(kind),
    }
}

/// Whether the work is done; `None`: the registry is gone.
async fn attempt(
    registry: &Weak<Registry>,
    definition: &Subject,
    uid: &str,
    kind: Option<&Arc<Kind>>,
) -> Option<bool> {
    let registry = registry.upgrade()?;
    let cleaned = match goes(&registry, definition, uid).await {
        Ok(true) => clean(&registry, definition, kind).await,
        gone => gone.map(|_| true),
    };
    Some(match cleaned {
        Ok(is_clean) => is_clean,
        Err(Error::NotFound(_)) => true,
        Err(error) => {
            tracing::warn!(name = definition.name, %error, "failed to delete custom resources of terminating CRD");
            false
        }
    })
}

/// Whether this very definition is still going: it may be gone since it was seen, and another one of its name in its place.
async fn goes(registry: &Registry, definition: &Subject, uid: &str) -> Result<bool> {
    let stored = registry.get(definition).await?.value(&definition.kind)?;
    Ok(meta(&stored, "uid") == uid && is_deleting(&stored))
}

async fn clean(registry: &Registry, definition: &Subject, kind: Option<&Arc<Kind>>) -> Result<bool> {
    let Some(kind) = kind else {
        return end(registry, definition, ["False", "NeverEstablished", "resource was never established"])
            .await;
    };
    let all = Subject::new(kind, "", "", definition.user.clone());
    let everything = ListOptions::parse(&Query::default(), false)?;
    // Whoever would be asked about the objects is often gone before them.
    let options = DeleteOptions { goes_unasked: true, ..DeleteOptions::default() };
    registry.delete_collection(&all, &everything, &options).await?;
    if registry.list(&all, &everything).await?.entries.is_empty() {
        return end(registry, definition, ["False", "InstanceDeletionCompleted", "removed all instances"])
            .await;
    }
    let ongoing = ["True", "InstanceDeletionInProgress", "CustomResource deletion is in progress"];
    change(registry, definition, |definition| {
        conditions::set(definition, "Terminating", ongoing, &registry.config.clock.rfc3339());
    })
    .await?;
    Ok(false)
}

/// Says how it ended, and lets the definition go.
async fn end(registry: &Registry, definition: &Subject, state: [&str; 3]) -> Result<bool> {
    let now = registry.config.clock.rfc3339();
    change(registry, definition, |definition| {
        conditions::set(definition, "Terminating", state, &now);
    })
    .await?;
    change(registry, definition, |definition| {
        let finalizers = meta_list(definition, "finalizers").into_iter().filter(|name| *name != CLEANUP);
        let finalizers: Vec<String> = finalizers.map(str::to_owned).collect();
        set_meta(definition, "finalizers", finalizers);
    })
    .await?;
    Ok(true)
}

/// Changes the status of a definition, or its finalizers.
async fn change(
    registry: &Registry,
    definition: &Subject,
    edit: impl Fn(&mut Value) + Send + Sync,
) -> Result<()> {
    let make = |live: &Live| -> Result<Proposal> {
        let current = &live.object;
        let mut object = current.clone();
        edit(&mut object);
        Ok(object.into())
    };
    let options = WriteOptions::parse(&Query::default())?;
    registry.change(definition, Part::Status, &options, make).await.map(drop)
}

#[cfg(test)]
mod tests {
    use kube_store::{MemoryStore, StoreExt};
    use serde_json::json;

    use super::*;
    use kube_api_kinds::kinds::Kinds;
    use kube_api_storage::config::Config;
    use kube_api_storage::keys;
    use kube_api_storage::user::User;

    #[tokio::test]
    async fn objects_of_a_later_definition_of_the_same_name_stay() {
        let (store, kinds) = (Arc::new(MemoryStore::new()), Arc::clone(Kinds::builtin()));
        let find = |group, plural| Arc::clone(kinds.find(group, "v1", plural).unwrap());
        let (definitions, objects) =
            (find(kube_api_kinds::crd::GROUP, kube_api_kinds::crd::PLURAL), find("", "configmaps"));
        let put = async |kind: &Kind, namespace, object: Value| {
            let key = keys::key(kind, namespace, meta(&object, "name"));
            store.put(key, object.to_string()).await.unwrap();
        };
        put(&definitions, "", json!({"metadata": {"name": "d", "uid": "new"}})).await;
        put(&objects, "n", json!({"metadata": {"name": "a", "namespace": "n"}})).await;
        let registry =
            Arc::new(Registry::start(store.clone(), Arc::clone(&kinds), Config::default(), Vec::new()));
        for name in ["d", "gone"] {
            let definition = Subject::new(&definitions, "", name, User::server());
            let done = attempt(&Arc::downgrade(&registry), &definition, "old", Some(&objects)).await;
            assert_eq!(done, Some(true), "{name}");
        }
        assert!(registry.find(&objects, "n", "a").await.unwrap().is_some());
    }
}
