//! Looks up built-in objects, such as a conversion webhook's Service, for API version conversions that run in
//! the background.
#![expect(missing_docs, reason = "internal")]

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::kinds::{Kind, Kinds};
use kube_api_kinds::lookup::{InProcessWebhook, Lookup};
use kube_api_schema::Level;
use kube_api_schema::error::Result;
use kube_store::{KeyValue, Store, StoreExt};
use serde_json::Value;

use crate::keys;
use crate::stored::StoredObject;

/// A `Lookup` for converters that reads built-in objects, such as Services, directly from the store.
#[derive(Debug)]
pub struct StoreLookup {
    store: Arc<dyn Store>,
    dials_endpoints: bool,
    webhooks: kube_api_http::config::Webhooks,
}

impl StoreLookup {
    pub fn new(store: Arc<dyn Store>, config: &kube_api_http::config::Config) -> Self {
        Self { store, dials_endpoints: config.dial_endpoints, webhooks: config.webhooks.clone() }
    }
}

fn builtin_kind(group: &str, plural: &str) -> Option<&'static Arc<Kind>> {
    Kinds::at(Level::V1_35).iter().find(|kind| kind.group == group && kind.plural == plural)
}

fn decode_object(kind: &Kind, found: KeyValue) -> Result<Arc<Value>> {
    StoredObject::from(found).value(kind).map(Arc::new)
}

#[async_trait]
impl Lookup for StoreLookup {
    async fn get(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Value>>> {
        let Some(kind) = builtin_kind(group, plural) else { return Ok(None) };
        let found = self.store.get(keys::key(kind, namespace, name)).await?;
        found.map(|found| decode_object(kind, found)).transpose()
    }

    async fn list(&self, group: &str, plural: &str, namespace: &str) -> Result<Vec<Arc<Value>>> {
        let Some(kind) = builtin_kind(group, plural) else { return Ok(Vec::new()) };
        let found = self.store.list(keys::prefix(kind, namespace)).await?;
        found.kvs.into_iter().map(|found| decode_object(kind, found)).collect()
    }

    fn dials_endpoints(&self) -> bool {
        self.dials_endpoints
    }

    fn webhook(&self, host: &str) -> Option<Arc<dyn InProcessWebhook>> {
        self.webhooks.get(host)
    }

    fn suffix(&self) -> String {
        uuid::Uuid::new_v4().simple().to_string().chars().take(5).collect()
    }
}
