//! Authorization checks and their decisions.

use std::collections::HashMap;
use std::sync::Arc;

/// An authorization check: whether a user may perform a verb. Unset attributes are empty strings.
#[doc(alias("AuthorizationCheck", "Attributes"))]
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct AuthorizerCheck {
    /// Namespace and name of the service account to check; `None` for the requesting user.
    pub service_account: Option<(String, String)>,
    /// A non-resource path. If it is set, the resource attributes are ignored, and only the path and the verb
    /// are checked.
    pub path: String,
    /// The API group.
    pub group: String,
    /// The plural name of the resource.
    pub resource: String,
    /// The subresource.
    pub subresource: String,
    /// The namespace.
    pub namespace: String,
    /// The name of the object.
    pub name: String,
    /// A field selector.
    pub field_selector: String,
    /// A label selector.
    pub label_selector: String,
    /// The verb.
    pub verb: String,
}

impl AuthorizerCheck {
    /// Returns the bytes in the attributes of unlimited length, which each builder method copies.
    pub(crate) fn size(&self) -> usize {
        let Self {
            path, group, resource, subresource, namespace, name, field_selector, label_selector, ..
        } = self;
        [path, group, resource, subresource, namespace, name, field_selector, label_selector]
            .map(String::len)
            .iter()
            .sum()
    }
}

/// The decision for an [`AuthorizerCheck`].
#[doc(alias = "Decision")]
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuthorizerDecision {
    /// Whether the request is allowed.
    pub allowed: bool,
    /// The authorizer's reason; may be empty.
    pub reason: String,
    /// The authorizer's error, if any.
    pub error: Option<String>,
}

impl AuthorizerDecision {
    /// Creates a decision with its reason.
    #[must_use]
    pub fn new(allowed: bool, reason: impl Into<String>) -> Self {
        Self { allowed, reason: reason.into(), error: None }
    }
}

/// The authorization decisions that the caller has already obtained, keyed by authorization check.
pub type AuthorizerDecisions = HashMap<AuthorizerCheck, Arc<AuthorizerDecision>>;

/// The builder stage of an authorization check, which determines the methods available next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthorizerBuilderStage {
    /// The principal is set, but no path or API group yet.
    Principal,
    /// A non-resource path is set.
    Path,
    /// An API group is set.
    Group,
    /// A resource is set.
    Resource,
}
