//! Adds and removes kinds on a running server.

use std::sync::Arc;

use kube_api_kinds::kinds::{self, Kind, Kinds};
use kube_api_schema::Level;

use super::ApiServer;

impl ApiServer {
    /// Returns the Kubernetes minor version that is served.
    pub fn level(&self) -> Level {
        self.0.registry.level()
    }

    /// Returns the kinds that are currently served.
    pub fn kinds(&self) -> Arc<Kinds> {
        Arc::clone(&self.0.registry.catalog().kinds)
    }

    /// Starts serving these kinds, including discovery and OpenAPI. A kind replaces an existing one with the
    /// same group, version and plural. Must be called within a tokio runtime.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use std::sync::Arc;
    ///
    /// use kube_api::kinds::Kind;
    /// use serde_json::json;
    ///
    /// let spec = json!({"type": "object", "properties": {"text": {"type": "string", "maxLength": 80}}});
    /// let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    /// let notes = Kind::from_crd(&json!({
    ///     "metadata": {"name": "notes.example.com"},
    ///     "spec": {
    ///         "group": "example.com", "scope": "Namespaced", "names": {"kind": "Note", "plural": "notes"},
    ///         "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
    ///     },
    /// }))?;
    /// let server = kube_api::ApiServer::builder(Arc::new(kube_store::MemoryStore::new())).build().await?;
    /// server.add_kinds(notes);
    /// assert!(server.kinds().find("example.com", "v1", "notes").is_some());
    /// # Ok(())
    /// # }
    /// ```
    pub fn add_kinds(&self, kinds: impl IntoIterator<Item = Kind>) {
        let registry = &self.0.registry;
        let added = kinds::adapt(Arc::new(Kinds::new(kinds)), registry.config.feature_gates.behavior());
        registry.shared_catalog.update_kinds(|current| {
            let all = current.iter().cloned().chain(added.iter().cloned());
            Some(Kinds::new(all))
        });
    }

    /// Stops serving a kind and returns whether it was served. Its watches end. Its objects stay in the store
    /// and reappear if the kind is added again.
    pub fn remove_kind(&self, group: &str, version: &str, plural: &str) -> bool {
        self.0.registry.shared_catalog.update_kinds(|current| {
            let removed = current.find(group, version, plural)?;
            let remaining = current.iter().filter(|kind| {
                kind.group != removed.group
                    || kind.version != removed.version
                    || kind.plural != removed.plural
            });
            Some(Kinds::new(remaining.cloned()))
        })
    }
}
