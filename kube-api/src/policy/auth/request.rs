//! Authorization requests, decisions and rule lists.

use std::sync::Arc;

use kube_api_http::request::{RequestInfo, Verb};
use kube_api_http::user::User;
use kube_api_schema::error::{Error, Target};
use kube_api_values::selector::FieldSelector;

use super::PolicyRule;

/// The request that an authorizer decides on, like upstream's `authorizer.Request`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Request {
    /// The user who makes the request.
    pub user: User,
    /// The request's verb, and its resource or path.
    pub info: RequestInfo,
    /// The field selector of a list or watch.
    pub fields: FieldSelector,
}

impl Request {
    /// Creates an authorization request without a field selector.
    pub fn new(user: User, info: RequestInfo) -> Self {
        Self { user, info, fields: FieldSelector::default() }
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
        Self::new(user.clone(), info)
    }

    /// Creates an authorization request for a non-resource path. `verb` is a lower-case HTTP method.
    pub fn of_path(user: &User, verb: &str, path: &str) -> Self {
        let info = RequestInfo { path: path.to_owned(), ..empty_request_info(Verb::Http(verb.to_owned())) };
        Self::new(user.clone(), info)
    }

    /// Builds the `Forbidden` error for a denied request, with upstream's message.
    pub(crate) fn forbidden_error(&self, reason: &str) -> Error {
        let Self { user, info, .. } = self;
        if !info.is_resource {
            return Error::ForbiddenPath {
                user: user.name.clone(),
                verb: info.verb.as_str().to_owned(),
                path: info.path.clone(),
            };
        }

        let resource = match info.subresource.as_str() {
            "" => info.resource.clone(),
            sub => format!("{}/{sub}", info.resource),
        };
        let scope = match info.namespace.as_str() {
            "" => "at the cluster scope".to_owned(),
            namespace => format!("in the namespace {namespace:?}"),
        };
        let mut detail = format!(
            "User {:?} cannot {} resource {resource:?} in API group {:?} {scope}",
            user.name,
            info.verb.as_str(),
            info.group
        );
        if !reason.is_empty() {
            detail.push_str(": ");
            detail.push_str(reason);
        }
        Error::forbidden(Target::new(&info.group, &info.resource, &info.name), detail)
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

/// An authorizer's decision, with a human-readable reason that may be empty. The audit log records it, and a client
/// that is refused sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// The request is allowed.
    Allow(Arc<str>),
    /// The request is denied, and later authorizers are not consulted.
    Deny(Arc<str>),
    /// The authorizer has no opinion, so the request is denied unless another one allows it.
    NoOpinion(Arc<str>),
}

impl Decision {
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
