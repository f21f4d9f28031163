//! Kinds that come and go while a server runs.

use std::sync::Arc;

use kube_api_kinds::kinds::{Kind, Kinds};
use kube_api_schema::Level;

use super::ApiServer;

impl ApiServer {
    /// The minor version of Kubernetes that is served.
    pub fn level(&self) -> Level {
        self.0.registry.level()
    }

    /// The kinds that are served now.
    pub fn kinds(&self) -> Arc<Kinds> {
        Arc::clone(&self.0.registry.catalog().kinds)
    }

    /// Serves these kinds, too, from now on: objects, discovery and OpenAPI. One takes the place of another that has the same group, version
    /// and plural. Must be called within a tokio runtime.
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
        let new: Vec<Arc<Kind>> = kinds.into_iter().map(Arc::new).collect();
        self.0.registry.served.change(|known| Some(Kinds::new(known.iter().cloned().chain(new))));
    }

    /// Serves a kind no more; whether it was served. Watches of it end. Its objects stay in the store, and are there again when the kind
    /// comes back.
    pub fn remove_kind(&self, group: &str, version: &str, plural: &str) -> bool {
        let is_it =
            |kind: &Arc<Kind>| kind.group == group && kind.version == version && kind.plural == plural;
        self.0.registry.served.change(|known| {
            let rest = known.iter().filter(|kind| !is_it(kind)).cloned();
            known.find(group, version, plural).map(|_| Kinds::new(rest))
        })
    }
}
