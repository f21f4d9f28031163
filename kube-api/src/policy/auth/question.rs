//! Authorization requests, verdicts and rule lists.

use std::sync::Arc;

use kube_api_http::request::{RequestInfo, Verb};
use kube_api_http::user::User;
use kube_api_schema::selector::FieldSelector;

use super::{Attributes, Decision, PolicyRule};

/// An authorization request: the request's attributes, and the field selector that some authorizers inspect.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct AuthorizationRequest {
    /// The user, verb, and resource or path of the request.
    pub attributes: Attributes,
    /// The field selector of a list or watch.
    pub fields: FieldSelector,
}

impl AuthorizationRequest {
    /// Creates an authorization request without a field selector.
    pub fn new(attributes: Attributes) -> Self {
        Self { attributes, fields: FieldSelector::default() }
    }

    /// Creates an authorization request for `verb` on a resource, given as group, resource and subresource.
    /// Empty strings mean unset.
    pub fn of_resource(user: &User, verb: &str, resource: [&str; 3], namespace: &str, name: &str) -> Self {
        let [group, resource, subresource] = resource.map(str::to_owned);
        let info = RequestInfo {
            is_resource: true,
            group,
            resource,
            subresource,
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            ..empty_request_info(parse_verb(verb))
        };
        Self::new(Attributes { user: user.clone(), info })
    }

    /// Creates an authorization request for a non-resource path. `verb` is a lower-case HTTP method.
    pub fn of_path(user: &User, verb: &str, path: &str) -> Self {
        let info = RequestInfo { path: path.to_owned(), ..empty_request_info(Verb::Http(verb.to_owned())) };
        Self::new(Attributes { user: user.clone(), info })
    }
}

fn empty_request_info(verb: Verb) -> RequestInfo {
    RequestInfo {
        verb,
        path: String::new(),
        is_resource: false,
        group: String::new(),
        version: String::new(),
        resource: String::new(),
        namespace: String::new(),
        name: String::new(),
        subresource: String::new(),
        rest: String::new(),
    }
}

/// Parses a verb. Authorization also has custom verbs, such as `impersonate`, which become `Verb::Http`.
fn parse_verb(verb: &str) -> Verb {
    match verb {
        "get" => Verb::Get,
        "list" => Verb::List,
        "watch" => Verb::Watch,
        "create" => Verb::Create,
        "update" => Verb::Update,
        "patch" => Verb::Patch,
        "delete" => Verb::Delete,
        "deletecollection" => Verb::DeleteCollection,
        other => Verb::Http(other.to_owned()),
    }
}

/// An authorizer's decision, with a human-readable reason that may be empty.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum AuthorizationResult {
    /// The request is allowed.
    Allow(Arc<str>),
    /// The request is denied, and later authorizers are not consulted.
    Deny(Arc<str>),
    /// The authorizer has no opinion, so the request is denied unless another one allows it.
    NoOpinion(Arc<str>),
}

impl AuthorizationResult {
    /// Whether the request is allowed.
    pub fn is_allowed(&self) -> bool {
        matches!(self, Self::Allow(_))
    }

    /// Returns the reason for the decision.
    pub fn reason(&self) -> &str {
        match self {
            Self::Allow(reason) | Self::Deny(reason) | Self::NoOpinion(reason) => reason,
        }
    }
}

impl From<Decision> for AuthorizationResult {
    fn from(decision: Decision) -> Self {
        match decision {
            Decision::Allow => Self::Allow(Arc::default()),
            Decision::NoOpinion(reason) => Self::NoOpinion(reason.into()),
        }
    }
}

/// Converts `Deny` to `NoOpinion`, because a `Decision` cannot express an explicit denial. Code that combines
/// authorizers must use `Verdict`.
impl From<AuthorizationResult> for Decision {
    fn from(verdict: AuthorizationResult) -> Self {
        match verdict {
            AuthorizationResult::Allow(_) => Self::Allow,
            AuthorizationResult::Deny(reason) | AuthorizationResult::NoOpinion(reason) => {
                Self::NoOpinion(reason.as_ref().to_owned())
            }
        }
    }
}

/// A user's permissions, as far as they can be listed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RuleList {
    /// The rules that apply to the user.
    pub rules: Vec<PolicyRule>,
    /// Whether the user may have permissions beyond the listed rules.
    pub is_incomplete: bool,
    /// The error from listing the rules, or empty if there was none.
    pub error: String,
}

impl RuleList {
    /// Creates a complete list of these rules.
    pub fn new(rules: impl IntoIterator<Item = PolicyRule>) -> Self {
        Self { rules: rules.into_iter().collect(), ..Self::default() }
    }

    /// Returns a list that allows every verb on every resource and URL.
    pub fn everything() -> Self {
        Self::new([PolicyRule::new(["*"], ["*"], ["*"]), PolicyRule::of_urls(["*"], ["*"])])
    }
}
