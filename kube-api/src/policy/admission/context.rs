//! [`AdmissionContext`]: the state that the built-in admission plugins share during one write.

use std::sync::Arc;

use kube_api_http::request::AdmissionOptions;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::Recorder;
use super::reinvocation::ReinvocationContext;

/// The state that the built-in admission plugins share during one attempt of a write.
///
/// It is opaque to other plugins. To test one without a server, build a [`Review`](super::Review) with the default:
/// ```
/// use kube_api::User;
/// use kube_api::admission::{AdmissionContext, Operation, Review};
/// use kube_api::kinds::Kinds;
///
/// let review = Review {
///     operation: Operation::Create,
///     kind: Kinds::builtin().find("", "v1", "configmaps").expect("it is built in"),
///     namespace: "default",
///     name: "settings",
///     subresource: "",
///     user: &User::admin(),
///     dry_run: false,
///     context: &AdmissionContext::default(),
/// };
/// assert!(review.is(Operation::Create, "", "configmaps"));
/// ```
#[derive(Debug, Default)]
pub struct AdmissionContext<'a> {
    /// The recorder of the request that the write belongs to.
    pub(crate) recorder: Recorder,
    /// Whether the URL names the object. For a create, that is only so in a PUT or a server-side apply.
    pub(crate) has_name_in_url: bool,
    /// The options of the write. A `CONNECT` request has none.
    options: Option<&'a AdmissionOptions>,
    /// The Namespace object, once a plugin has read it.
    pub(super) namespace: Mutex<Option<Arc<Value>>>,
    pub(super) reinvocation: ReinvocationContext,
}

impl<'a> AdmissionContext<'a> {
    /// Creates the context for one attempt. A retry needs a new one, so that it starts with the first pass and reads
    /// the Namespace again.
    pub(crate) fn new(recorder: Recorder, options: Option<&'a AdmissionOptions>) -> Self {
        Self {
            recorder,
            has_name_in_url: false,
            options,
            namespace: Mutex::default(),
            reinvocation: ReinvocationContext::default(),
        }
    }

    /// Whether the write only executes a request that webhooks and policies have admitted.
    pub(super) fn is_admitted(&self) -> bool {
        self.options.is_some_and(|options| options.is_admitted)
    }

    /// Returns the options that the client has set, as JSON fields.
    pub(super) fn given_options(&self) -> Map<String, Value> {
        self.options.map_or_default(|options| options.given.clone())
    }
}
