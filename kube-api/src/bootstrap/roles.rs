//! Reconciles the default RBAC roles and bindings.

use std::collections::HashMap;

use futures::{StreamExt, stream};
use kube_api_http::request::DeleteOptions;
use kube_api_http::user::User;
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::decode::Decoded;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::meta;
use serde_json::Value;

use crate::bootstrap::SystemNamespaceInitializer;
use crate::policy::auth::rbac::defaults::{BootstrapRbacObject, defaults};
use crate::policy::auth::rbac::reconcile::{RbacReconcileAction, reconcile_action};
use crate::policy::auth::rbac::{GROUP, KINDS};
use crate::registry::server_write_options;
use crate::registry::{Registry, ResourceRequestContext};

/// The maximum number of concurrent writes. Syncing each write to disk separately would slow down startup.
const MAX_CONCURRENT_WRITES: usize = 64;

/// Creates missing default roles and bindings and restores what was removed from existing ones, unless an
/// annotation disables auto-update. A failed write is logged and does not block the others.
pub(crate) async fn reconcile(registry: &Registry, namespaces: &SystemNamespaceInitializer) -> Result<()> {
    let mut stored = HashMap::new();
    for kind in KINDS {
        for object in registry.list_synced(*kind).await? {
            let key = (kind.1, meta(&object, "namespace").to_owned(), meta(&object, "name").to_owned());
            stored.insert(key, object);
        }
    }
    // The storage version migrator's role can modify every resource, so it is created only if the migration
    // API is served.
    let serves_migrations =
        registry.catalog().resource("storagemigration.k8s.io", "storageversionmigrations").is_some();
    let is_enabled = |default_object: &BootstrapRbacObject| {
        serves_migrations || default_object.name != "system:controller:storage-version-migrator-controller"
    };
    let writes = defaults(registry.level()).into_iter().filter(is_enabled).filter_map(|default_object| {
        let key = (default_object.plural, default_object.namespace.clone(), default_object.name.clone());
        let change = match stored.get(&key) {
            Some(existing) => reconcile_action(existing, &default_object.object)?,
            None => RbacReconcileAction::Create,
        };
        Some((default_object, change))
    });
    let write = async |(default_object, change): (BootstrapRbacObject, RbacReconcileAction)| {
        let plural = default_object.plural;
        let name = default_object.name.clone();
        match write(registry, namespaces, default_object, change).await {
            // Another server is starting concurrently and wrote the object first.
            Ok(()) | Err(Error::AlreadyExists(_) | Error::Conflict { .. }) => {}
            Err(error) => tracing::error!(plural, name, %error, "failed to reconcile default RBAC object"),
        }
    };
    stream::iter(writes).for_each_concurrent(MAX_CONCURRENT_WRITES, write).await;
    Ok(())
}

async fn write(
    registry: &Registry,
    namespaces: &SystemNamespaceInitializer,
    default_object: BootstrapRbacObject,
    change: RbacReconcileAction,
) -> Result<()> {
    if !default_object.namespace.is_empty() {
        namespaces.ensure_created(registry).await?;
    }
    let kind = registry.kind(GROUP, "v1", default_object.plural)?.clone();
    let user = User::server();
    let subject = ResourceRequestContext::new(&kind, &default_object.namespace, &default_object.name, user);
    let options = server_write_options()?;
    let body = |value: Value| Decoded { value, duplicates: Vec::new() };
    if let RbacReconcileAction::Update(object) = change {
        return registry
            .update(&subject, ResourceOrSubresource::MainResource, body(object), &options)
            .await
            .map(drop);
    }
    if change == RbacReconcileAction::Replace {
        registry.delete(&subject, &DeleteOptions::default()).await?;
    }
    registry.create(&subject, body(default_object.object), &options).await.map(drop)
}
