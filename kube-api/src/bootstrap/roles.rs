//! The roles and bindings that every cluster has.

use std::collections::HashMap;

use futures::{StreamExt, stream};
use kube_api_kinds::kinds::Part;
use kube_api_schema::decode::Decoded;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::meta;
use kube_api_storage::request::DeleteOptions;
use kube_api_storage::user::User;
use serde_json::Value;

use crate::bootstrap::Namespaces;
use crate::policy::auth::rbac::defaults::{Default, defaults};
use crate::policy::auth::rbac::reconcile::{Change, change};
use crate::policy::auth::rbac::{GROUP, KINDS};
use crate::registry::own_options;
use crate::registry::{Registry, Subject};

/// How many objects are written at once: a store that syncs each of them alone would make a start slow.
const AT_ONCE: usize = 64;

/// Creates what is missing and completes what has lost something, unless it is annotated to be left alone. What cannot be written is
/// named, and keeps nothing else from it.
pub(crate) async fn reconcile(registry: &Registry, namespaces: &Namespaces) -> Result<()> {
    let mut stored = HashMap::new();
    for kind in KINDS {
        for object in registry.at_hand(*kind).await? {
            let key = (kind.1, meta(&object, "namespace").to_owned(), meta(&object, "name").to_owned());
            stored.insert(key, object);
        }
    }
    // It may change everything, so it exists only where somebody wants migrations.
    let migrates =
        registry.catalog().resource("storagemigration.k8s.io", "storageversionmigrations").is_some();
    let is_wanted =
        |made: &Default| migrates || made.name != "system:controller:storage-version-migrator-controller";
    let writes = defaults(registry.level()).into_iter().filter(is_wanted).filter_map(|made| {
        let key = (made.plural, made.namespace.clone(), made.name.clone());
        let change = match stored.get(&key) {
            Some(found) => change(found, &made.object)?,
            None => Change::Create,
        };
        Some((made, change))
    });
    let write = async |(made, change): (Default, Change)| {
        let (plural, name) = (made.plural, made.name.clone());
        match write(registry, namespaces, made, change).await {
            // Another server starts, too.
            Ok(()) | Err(Error::AlreadyExists(_) | Error::Conflict { .. }) => {}
            Err(error) => tracing::error!(plural, name, %error, "failed to reconcile default RBAC object"),
        }
    };
    stream::iter(writes).for_each_concurrent(AT_ONCE, write).await;
    Ok(())
}

async fn write(registry: &Registry, namespaces: &Namespaces, made: Default, change: Change) -> Result<()> {
    if !made.namespace.is_empty() {
        namespaces.made(registry).await?;
    }
    let kind = registry.kind(GROUP, "v1", made.plural)?.clone();
    let user = User::server();
    let subject = Subject::new(&kind, &made.namespace, &made.name, user);
    let options = own_options()?;
    let body = |value: Value| Decoded { value, duplicates: Vec::new() };
    if let Change::Update(object) = change {
        return registry.update(&subject, Part::Whole, body(object), &options).await.map(drop);
    }
    if change == Change::Replace {
        registry.delete(&subject, &DeleteOptions::default()).await?;
    }
    registry.create(&subject, body(made.object), &options).await.map(drop)
}
