//! Rewrites every object of a resource when a StorageVersionMigration (`storagemigration.k8s.io/v1` or `v1beta1`) requests it.
//!
//! Each object gets a no-op patch, which makes the API server store it in the current storage version and
//! with the current encryption key. The list is paginated. After a restart it starts over, and skips objects
//! written since the migration began. Finally, a CRD's `storedVersions` is reduced to its storage version.

mod migration;
mod plan;
#[cfg(test)]
mod tests;

use crate::error::{Error, Result};
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring, metadata};
use jiff::Timestamp;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, ApiResource, ListParams, ObjectList, PartialObjectMeta};
use kube::core::TypeMeta;
use migration::{StorageVersionMigration, StorageVersionMigrationV1beta1};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

const PAGE_SIZE: u32 = 200;
const REQUIRED_VERBS: [&str; 3] = ["update", "patch", "list"];

type ObjectMetadataListPage = ObjectList<PartialObjectMeta>;

/// The controller `storage-version-migrator-controller`.
#[derive(Debug)]
pub(crate) struct Migrator {
    informers: Arc<Informers>,
    migrations: Informer<StorageVersionMigration>,
    betas: Informer<StorageVersionMigrationV1beta1>,
    /// The continue token for each migration's next page, keyed by the migration's UID.
    continue_tokens: Mutex<HashMap<Option<String>, String>>,
}

/// An unfinished migration and the next page of objects to migrate.
#[derive(Debug)]
pub(crate) struct MigrationReconcileInput {
    migration: Arc<StorageVersionMigration>,
    target: MigratedResourceState,
    /// The CRD of the migrated resource, fetched only for the last page.
    crd: Option<Box<CustomResourceDefinition>>,
}

#[derive(Debug)]
enum MigratedResourceState {
    NotServed,
    ReadOnly(ApiResource),
    Objects(ApiResource, Box<ObjectMetadataListPage>),
}

impl Migrator {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        // An API server may serve StorageVersionMigrations in `v1`, `v1beta1` or both, so do not wait for
        // either informer to sync.
        informers.skip_sync_wait::<StorageVersionMigration>();
        informers.skip_sync_wait::<StorageVersionMigrationV1beta1>();
        Self {
            informers: informers.clone(),
            migrations: informers.get(),
            betas: informers.get(),
            continue_tokens: Mutex::default(),
        }
    }

    fn list_migrations(&self) -> Vec<Arc<StorageVersionMigration>> {
        let stable = self.migrations.list();
        if !stable.is_empty() {
            return stable;
        }

        let mut migrations = Vec::new();
        for beta in self.betas.list() {
            // The status must be written in the API version that the server has.
            let types = Some(TypeMeta::resource::<StorageVersionMigrationV1beta1>());
            migrations.push(Arc::new(StorageVersionMigration { types, ..beta.0.clone() }));
        }
        migrations
    }

    async fn fetch_crd(
        &self,
        migration: &StorageVersionMigration,
    ) -> Result<Option<Box<CustomResourceDefinition>>> {
        // The controller's RBAC role allows `list` on CRDs, but not `get`.
        let named = ListParams::default().fields(&format!("metadata.name={}", migration.group_resource()));
        Ok(Api::all(self.informers.client()).list(&named).await?.items.pop().map(Box::new))
    }

    async fn resolve_target(&self, migration: &StorageVersionMigration) -> Result<MigratedResourceState> {
        let all = self.informers.resources().await?;
        let group_resource = migration.group_resource();
        let Some(discovered) =
            all.resources.iter().find(|discovered| discovered.group_resource() == group_resource)
        else {
            return Ok(MigratedResourceState::NotServed);
        };
        if !discovered.supports(&REQUIRED_VERBS) {
            return Ok(MigratedResourceState::ReadOnly(discovered.resource.clone()));
        }

        let page = self.list_page(migration, &discovered.resource).await?;
        Ok(MigratedResourceState::Objects(discovered.resource.clone(), Box::new(page)))
    }

    async fn list_page(
        &self,
        migration: &StorageVersionMigration,
        resource: &ApiResource,
    ) -> Result<ObjectMetadataListPage> {
        let continue_token = self.continue_tokens.lock().get(&migration.metadata.uid).cloned();
        let params = ListParams { continue_token, limit: Some(PAGE_SIZE), ..ListParams::default() };
        let page = metadata::list(&self.informers.client(), resource, None, &params).await;
        // For an expired continue token, the API server may return a token that resumes from a newer list.
        if let Err(Error::Rejected(status)) = &page {
            self.set_continue_token(
                migration,
                status.metadata.as_ref().and_then(|list| list.continue_.as_deref()),
            );
        }
        page
    }

    fn set_continue_token(&self, migration: &StorageVersionMigration, token: Option<&str>) {
        let uid = migration.metadata.uid.clone();
        let mut tokens = self.continue_tokens.lock();
        match token.filter(|token| !token.is_empty()) {
            Some(token) => tokens.insert(uid, token.to_owned()),
            None => tokens.remove(&uid),
        };
    }
}

impl Reconcile for Migrator {
    type View = MigrationReconcileInput;

    fn name(&self) -> &'static str {
        "storage-version-migrator-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<StorageVersionMigration>();
        wiring.primary::<StorageVersionMigrationV1beta1>();
    }

    async fn observe(&self, key: &Key) -> Result<Option<MigrationReconcileInput>> {
        let mut unfinished = self.list_migrations();
        unfinished.retain(|migration| {
            !migration.has_condition(plan::SUCCEEDED.type_) && !migration.has_condition(plan::FAILED.type_)
        });
        self.continue_tokens
            .lock()
            .retain(|uid, _| unfinished.iter().any(|migration| migration.metadata.uid == *uid));

        let Some(migration) = unfinished.into_iter().find(|candidate| Key::of(candidate.as_ref()) == *key)
        else {
            return Ok(None);
        };
        let target = self.resolve_target(&migration).await?;
        let crd = match &target {
            MigratedResourceState::Objects(_, page) if plan::is_last_page(page) => {
                self.fetch_crd(&migration).await?
            }
            _ => None,
        };
        Ok(Some(MigrationReconcileInput { migration, target, crd }))
    }

    fn plan(&self, view: &MigrationReconcileInput, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn report(&self, view: &MigrationReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
        if let (Some(page), Ok(())) = (plan::current_page(view), outcome) {
            self.set_continue_token(&view.migration, page.metadata.continue_.as_deref());
        }
        plan::report(view, outcome, now)
    }
}
