//! Read access to the cluster's objects for admission plugins and converters.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_schema::error::Result;
use kube_api_schema::object::labels;
use serde_json::{Map, Value};

use crate::kinds::Kinds;

/// Reads objects, in their storage versions, for admission plugins and converters.
///
/// The server provides the implementation, and `kube_api::testing::MemoryLookup` is one for tests.
/// ```
/// # mod kube_api { pub use {async_trait::async_trait, kube_api_kinds::lookup as admission, kube_api_schema::error::Result}; }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::sync::Arc;
/// use kube_api::Result;
/// use kube_api::admission::Lookup;
///
/// async fn is_frozen(lookup: &dyn Lookup, namespace: &str) -> Result<bool> {
///     let labels = lookup.labels("", "namespaces", "", namespace).await?;
///     Ok(labels.is_some_and(|labels| labels.contains_key("frozen")))
/// }
///
/// # use serde_json::{Value, json};
/// # struct Shop;
/// # #[kube_api::async_trait]
/// # impl Lookup for Shop {
/// #     async fn get(&self, _: &str, _: &str, _: &str, name: &str) -> Result<Option<Arc<Value>>> {
/// #         Ok((name == "shop").then(|| Arc::new(json!({"metadata": {"labels": {"frozen": "true"}}}))))
/// #     }
/// #     async fn list(&self, _: &str, _: &str, _: &str) -> Result<Vec<Arc<Value>>> { Ok(Vec::new()) }
/// #     fn suffix(&self) -> String { "bcdfg".to_owned() }
/// # }
/// # let lookup = Shop;
/// // Only the namespace `shop` has the label.
/// assert!(is_frozen(&lookup, "shop").await?);
/// assert!(!is_frozen(&lookup, "blog").await?);
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait Lookup: Send + Sync {
    /// Gets one object by name. `namespace` is empty for cluster-scoped kinds.
    async fn get(&self, group: &str, plural: &str, namespace: &str, name: &str)
    -> Result<Option<Arc<Value>>>;

    /// Like [`Lookup::get`], for an object that is rarely read twice. Its `managedFields` may be missing.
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
///
/// Register it in `Config::webhooks`, under the host that the configuration object names.
/// ```
/// # mod kube_api { pub use kube_api_kinds::lookup as admission; }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::sync::Arc;
/// use kube_api::admission::InProcessWebhook;
/// use serde_json::{Value, json};
///
/// async fn require_team(_path: String, review: Value) -> Result<Value, String> {
///     let request = &review["request"];
///     let has_team = request["object"]["metadata"]["labels"]["team"].is_string();
///     let response = json!({"uid": request["uid"], "allowed": has_team});
///     Ok(json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}))
/// }
///
/// let webhook: Arc<dyn InProcessWebhook> = Arc::new(require_team);
/// let review = json!({"request": {"uid": "1", "object": {"metadata": {"name": "web"}}}});
/// assert_eq!(webhook.review("/validate", review).await?["response"]["allowed"], false);
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait InProcessWebhook: Send + Sync + 'static {
    /// Handles an `AdmissionReview` or a `ConversionReview` that was posted to `path`.
    ///
    /// # Errors
    /// Returns an error message, which counts as a failed call rather than a denial.
    async fn review(&self, path: &str, review: Value) -> Result<Value, String>;
}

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
