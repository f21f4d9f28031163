//! Read access to the cluster's objects for admission plugins and converters.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_schema::error::Result;
use kube_api_schema::object::labels;
use serde_json::{Map, Value};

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

    /// The webhook in this process that answers for `host`, if there is one.
    fn webhook(&self, _host: &str) -> Option<Arc<dyn Webhook>> {
        None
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

/// An admission or conversion webhook in the API server's process, called without a connection. Its configuration object decides as ever
/// what it is asked, its timeout and its failure policy. A closure from the path and the review to the response is one.
#[async_trait]
pub trait Webhook: Send + Sync + 'static {
    /// Answers an `AdmissionReview` or a `ConversionReview` that was posted to `path`.
    ///
    /// # Errors
    /// Any text; it counts as a call that failed, not as a denial.
    async fn review(&self, path: &str, review: Value) -> Result<Value, String>;
}

#[async_trait]
impl<F, A> Webhook for F
where
    F: Fn(String, Value) -> A + Send + Sync + 'static,
    A: Future<Output = Result<Value, String>> + Send,
{
    async fn review(&self, path: &str, review: Value) -> Result<Value, String> {
        self(path.to_owned(), review).await
    }
}

impl std::fmt::Debug for dyn Webhook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Webhook")
    }
}
