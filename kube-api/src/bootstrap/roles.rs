//! Reconciles the default RBAC roles and bindings.

use std::collections::HashMap;
use std::sync::Arc;

use futures::{StreamExt, stream};
use kube_api_http::request::DeleteOptions;
use kube_api_http::user::User;
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::meta;
use serde_json::Value;

use super::{SystemNamespaceInitializer, request_body};
use crate::policy::auth::rbac::defaults::{BootstrapRbacObject, defaults};
use crate::policy::auth::rbac::reconcile::{RbacReconcileAction, reconcile_action};
use crate::policy::auth::rbac::{GROUP, KINDS};
use crate::registry::{Registry, ResourceRequestContext, server_write_options};

/// The maximum number of concurrent writes. Syncing each write to disk separately would slow down startup.
const MAX_CONCURRENT_WRITES: usize = 64;
/// The name of the storage version migrator's role and binding.
const MIGRATOR_ROLE: &str = "system:controller:storage-version-migrator-controller";

/// Identifies a role or binding.
#[derive(PartialEq, Eq, Hash)]
struct ObjectKey {
    plural: &'static str,
    namespace: String,
    name: String,
}

/// Creates missing default roles and bindings and restores what was removed from existing ones, unless an
/// annotation disables auto-update. A failed write is logged and does not block the others.
pub(crate) async fn reconcile(registry: &Registry, namespaces: &SystemNamespaceInitializer) -> Result<()> {
    let stored = list_stored(registry).await?;

    // The storage version migrator's role can modify every resource, so it is created only if the migration
    // API is served.
    let serves_migrations =
        registry.catalog().resource("storagemigration.k8s.io", "storageversionmigrations").is_some();
    let enabled = defaults(registry.level())
        .into_iter()
        .filter(|default| serves_migrations || default.name != MIGRATOR_ROLE);

    stream::iter(enabled)
        .for_each_concurrent(MAX_CONCURRENT_WRITES, |default| {
            reconcile_object(registry, namespaces, &stored, default)
        })
        .await;
    Ok(())
}

async fn list_stored(registry: &Registry) -> Result<HashMap<ObjectKey, Arc<Value>>> {
    let mut stored = HashMap::new();
    for &(group, plural) in KINDS {
        for object in registry.list_synced((group, plural)).await? {
            let namespace = meta(&object, "namespace").to_owned();
            let name = meta(&object, "name").to_owned();
            stored.insert(ObjectKey { plural, namespace, name }, object);
        }
    }
    Ok(stored)
}

async fn reconcile_object(
    registry: &Registry,
    namespaces: &SystemNamespaceInitializer,
    stored: &HashMap<ObjectKey, Arc<Value>>,
    default: BootstrapRbacObject,
) {
    let key = ObjectKey {
        plural: default.plural,
        namespace: default.namespace.clone(),
        name: default.name.clone(),
    };
    let action = match stored.get(&key) {
        Some(existing) => reconcile_action(existing, &default.object),
        None => Some(RbacReconcileAction::Create),
    };
    let Some(action) = action else { return };

    match write(registry, namespaces, default, action).await {
        // Another server is starting concurrently and wrote the object first.
        Ok(()) | Err(Error::AlreadyExists(_) | Error::Conflict { .. }) => {}
        Err(error) => tracing::error!(
            plural = key.plural,
            name = key.name,
            %error,
            "failed to reconcile default RBAC object, skipping it until the next start"
        ),
    }
}

async fn write(
    registry: &Registry,
    namespaces: &SystemNamespaceInitializer,
    default: BootstrapRbacObject,
    action: RbacReconcileAction,
) -> Result<()> {
    if !default.namespace.is_empty() {
        namespaces.ensure_created(registry).await?;
    }

    let kind = registry.kind(GROUP, "v1", default.plural)?;
    let subject = ResourceRequestContext::new(&kind, &default.namespace, &default.name, User::server());
    let options = server_write_options()?;

    if let RbacReconcileAction::Update(object) = action {
        registry
            .update(&subject, ResourceOrSubresource::MainResource, request_body(object), &options)
            .await?;
        return Ok(());
    }
    if action == RbacReconcileAction::Replace {
        registry.delete(&subject, &DeleteOptions::default()).await?;
    }
    registry.create(&subject, request_body(default.object), &options).await?;
    Ok(())
}
