//! Rewrites every object of a resource when a StorageVersionMigration (`storagemigration.k8s.io/v1` or `v1beta1`) requests it.
//!
//! Each object gets a no-op patch, which makes the API server store it in the current storage version and with the
//! current encryption key. The list is paginated. After a restart it starts over, and skips objects written since the
//! migration began. In the end the `storedVersions` of a CRD name only its storage version.

mod migration;
mod plan;
#[cfg(test)]
mod tests;

use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring, metadata};
use crate::{Error, Result};
use jiff::Timestamp;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, ApiResource, ListParams, ObjectList, PartialObjectMeta};
use kube::core::TypeMeta;
use migration::{Beta, Migration};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

const PAGE: u32 = 200;
const VERBS: [&str; 3] = ["update", "patch", "list"];

type Page = ObjectList<PartialObjectMeta>;

/// The controller `storage-version-migrator-controller`.
#[derive(Debug)]
pub struct Migrator {
    informers: Arc<Informers>,
    migrations: Informer<Migration>,
    betas: Informer<Beta>,
    /// The token of each migration's next page, by its uid.
    places: Mutex<HashMap<Option<String>, String>>,
}

/// An unfinished migration and its next step.
#[derive(Debug)]
pub struct View {
    migration: Arc<Migration>,
    found: Found,
    /// The CRD of the resource, at the last page.
    definition: Option<Box<CustomResourceDefinition>>,
}

#[derive(Debug)]
enum Found {
    Nothing,
    ReadOnly(ApiResource),
    Objects(ApiResource, Box<Page>),
}

impl Migrator {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        // A server has one version, or both.
        informers.begin_without::<Migration>();
        informers.begin_without::<Beta>();
        Self {
            informers: informers.clone(),
            migrations: informers.get(),
            betas: informers.get(),
            places: Mutex::default(),
        }
    }

    fn all(&self) -> Vec<Arc<Migration>> {
        let stable = self.migrations.list();
        let beta = |beta: &Arc<Beta>| {
            Arc::new(Migration { types: Some(TypeMeta::resource::<Beta>()), ..beta.0.clone() })
        };
        if stable.is_empty() { self.betas.list().iter().map(beta).collect() } else { stable }
    }

    async fn definition(
        &self,
        migration: &Migration,
        found: &Found,
    ) -> Result<Option<Box<CustomResourceDefinition>>> {
        if !matches!(found, Found::Objects(_, page) if page.metadata.continue_.as_ref().is_none_or(String::is_empty))
        {
            return Ok(None);
        }
        // The controller's role allows lists, and no reading of one object.
        let named = ListParams::default().fields(&format!("metadata.name={}", migration.group_resource()));
        Ok(Api::all(self.informers.client()).list(&named).await?.items.pop().map(Box::new))
    }

    async fn find(&self, migration: &Migration) -> Result<Found> {
        let (all, wanted) = (self.informers.resources().await?, migration.group_resource());
        let Some(found) = all.resources.iter().find(|found| found.group_resource() == wanted) else {
            return Ok(Found::Nothing);
        };
        Ok(match found.supports(&VERBS) {
            true => {
                Found::Objects(found.resource.clone(), Box::new(self.page(migration, &found.resource).await?))
            }
            false => Found::ReadOnly(found.resource.clone()),
        })
    }

    async fn page(&self, migration: &Migration, resource: &ApiResource) -> Result<Page> {
        let continue_token = self.places.lock().get(&migration.metadata.uid).cloned();
        let params = ListParams { continue_token, limit: Some(PAGE), ..ListParams::default() };
        let page = metadata::list(&self.informers.client(), resource, None, &params).await;
        // For a token that is too old a server may offer one that goes on in a newer list.
        if let Err(Error::Rejected(status)) = &page {
            self.go_on(migration, status.metadata.as_ref().and_then(|list| list.continue_.as_deref()));
        }
        page
    }

    fn go_on(&self, migration: &Migration, token: Option<&str>) {
        let (uid, mut places) = (migration.metadata.uid.clone(), self.places.lock());
        match token.filter(|token| !token.is_empty()) {
            Some(token) => places.insert(uid, token.to_owned()),
            None => places.remove(&uid),
        };
    }
}

impl Reconcile for Migrator {
    type View = View;

    fn name(&self) -> &'static str {
        "storage-version-migrator-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Migration>();
        wiring.primary::<Beta>();
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let mut open = self.all();
        open.retain(|migration| !migration.is(plan::SUCCEEDED.0) && !migration.is(plan::FAILED.0));
        self.places.lock().retain(|uid, _| open.iter().any(|migration| migration.metadata.uid == *uid));
        let Some(migration) = open.into_iter().find(|known| Key::of(known.as_ref()) == *key) else {
            return Ok(None);
        };
        let found = self.find(&migration).await?;
        Ok(Some(View { definition: self.definition(&migration, &found).await?, found, migration }))
    }

    fn plan(&self, view: &View, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn report(&self, view: &View, outcome: &Result<()>, now: Timestamp) -> Plan {
        if let (Some(page), Ok(())) = (plan::under_way(view), outcome) {
            self.go_on(&view.migration, page.metadata.continue_.as_deref());
        }
        plan::report(view, outcome, now)
    }
}
