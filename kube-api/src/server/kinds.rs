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
        let new = kinds::adapt(Arc::new(Kinds::new(kinds)), self.0.registry.config.feature_gates.behavior());
        self.0
            .registry
            .shared_catalog
            .update_kinds(|current| Some(Kinds::new(current.iter().cloned().chain(new.iter().cloned()))));
    }

    /// Stops serving a kind and returns whether it was served. Its watches end. Its objects stay in the store
    /// and reappear if the kind is added again.
    pub fn remove_kind(&self, group: &str, version: &str, plural: &str) -> bool {
        let is_match =
            |kind: &Arc<Kind>| kind.group == group && kind.version == version && kind.plural == plural;
        self.0.registry.shared_catalog.update_kinds(|current| {
            let rest = current.iter().filter(|kind| !is_match(kind)).cloned();
            current.find(group, version, plural).map(|_| Kinds::new(rest))
        })
    }
}
