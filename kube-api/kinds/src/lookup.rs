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
    /// Gets one object by name. `namespace` is empty for cluster-scoped kinds.
    async fn get(&self, group: &str, plural: &str, namespace: &str, name: &str)
    -> Result<Option<Arc<Value>>>;

    /// Like [`Lookup::get`], for an object that is rarely read twice. Its `managedFields` may be missing.
    #[doc(hidden)]
    async fn get_once(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Value>>> {
        self.get(group, plural, namespace, name).await
    }

    /// Lists the objects of a resource in one namespace, or in all namespaces if `namespace` is empty.
    async fn list(&self, group: &str, plural: &str, namespace: &str) -> Result<Vec<Arc<Value>>>;

    /// Returns an object's labels, possibly slightly stale, or `None` if the object does not exist. Cheaper
    /// than [`Lookup::get`] under many concurrent calls.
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

    /// Whether webhooks are called at one of their Service's endpoints rather than at its cluster IP
    /// (`Config::dial_endpoints`).
    fn dials_endpoints(&self) -> bool {
        false
    }

    /// Returns the in-process webhook that is registered for `host`, if any.
    fn webhook(&self, _host: &str) -> Option<Arc<dyn InProcessWebhook>> {
        None
    }

    /// Returns a random five-character suffix for a generated name.
    fn suffix(&self) -> String;

    /// Returns the kinds that are currently served, if known.
    fn kinds(&self) -> Option<Arc<Kinds>> {
        None
    }

    /// Whether this resource is served. A platform may serve its own kinds and none of the built-in ones.
    fn serves(&self, _group: &str, _plural: &str) -> bool {
        true
    }
}

/// An admission or conversion webhook that runs in the API server's process and is called without a network
/// connection. Its configuration object still determines which requests it receives, its timeout and its
/// failure policy. Implemented for closures from the path and the review to the response.
#[async_trait]
pub trait InProcessWebhook: Send + Sync + 'static {
    /// Handles an `AdmissionReview` or a `ConversionReview` that was posted to `path`.
    ///
    /// # Errors
    /// Returns an error message, which counts as a failed call rather than a denial.
    async fn review(&self, path: &str, review: Value) -> Result<Value, String>;
}

#[doc(hidden)]
#[deprecated(note = "renamed to `InProcessWebhook`")]
pub use self::InProcessWebhook as Webhook;

#[async_trait]
impl<F, A> InProcessWebhook for F
where
    F: Fn(String, Value) -> A + Send + Sync + 'static,
    A: Future<Output = Result<Value, String>> + Send,
{
    async fn review(&self, path: &str, review: Value) -> Result<Value, String> {
        self(path.to_owned(), review).await
    }
}

impl std::fmt::Debug for dyn InProcessWebhook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Webhook")
    }
}
