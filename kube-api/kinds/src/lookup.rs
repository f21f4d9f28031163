//! Read access to the cluster's objects for admission plugins and converters.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::{Map, Value};
use kube_api_schema::error::Result;
use kube_api_schema::object::labels;

use crate::kinds::Kinds;

/// Reads objects, in their storage versions, for admission plugins and converters.
#[async_trait]
pub trait Lookup: Send + Sync {
    /// One object; namespace empty for cluster-scoped kinds.
    async fn get(&self, group: &str, plural: &str, namespace: &str, name: &str)
    -> Result<Option<Arc<Value>>>;

    /// All objects of a kind in a namespace, or everywhere.
    async fn list(&self, group: &str, plural: &str, namespace: &str) -> Result<Vec<Arc<Value>>>;

    /// The labels of an object as they were a moment ago; `None`: there is no such object. Where very many ask, this costs less than
    /// [`Lookup::get`].
    async fn labels(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Map<String, Value>>> {
        let found = self.get(group, plural, namespace, name).await?;
        Ok(found.map(|object| labels(&object)))
    }

    /// Whether webhooks are dialled at an endpoint of their Service (`Config::dial_endpoints`).
    fn dials_endpoints(&self) -> bool {
        false
    }

    /// Five random letters.
    fn suffix(&self) -> String;

    /// The kinds that are served at the moment, if that is known.
    fn kinds(&self) -> Option<Arc<Kinds>> {
        None
    }

    /// Whether there are objects of this kind at all: a platform may serve its own kinds and none of the built-in ones.
    fn serves(&self, _group: &str, _plural: &str) -> bool {
        true
    }
}

