//! Questions to authorizers and their answers.

use std::sync::Arc;

use kube_api_schema::selector::FieldSelector;
use kube_api_storage::request::{RequestInfo, Verb};
use kube_api_storage::user::User;

use super::{Attributes, Decision, PolicyRule};

/// What somebody wants to do, with what only some authorizers look at.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Question {
    /// Who wants what.
    pub attributes: Attributes,
    /// What a list or a watch is limited to.
    pub fields: FieldSelector,
}

impl Question {
    /// A question about everything that the attributes say.
    pub fn new(attributes: Attributes) -> Self {
        Self { attributes, fields: FieldSelector::default() }
    }

    /// Whether somebody may use `verb` on a resource, given as group, resource and subresource. Empty texts stand for none.
    pub fn of_resource(user: &User, verb: &str, resource: [&str; 3], namespace: &str, name: &str) -> Self {
        let [group, resource, subresource] = resource.map(str::to_owned);
        let info = RequestInfo {
            is_resource: true,
            group,
            resource,
            subresource,
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            ..nothing(verb_of(verb))
        };
        Self::new(Attributes { user: user.clone(), info })
    }

    /// Whether somebody may use `verb`, a method in lower case, on a path that is no resource.
    pub fn of_path(user: &User, verb: &str, path: &str) -> Self {
        let info = RequestInfo { path: path.to_owned(), ..nothing(Verb::Http(verb.to_owned())) };
        Self::new(Attributes { user: user.clone(), info })
    }
}

fn nothing(verb: Verb) -> RequestInfo {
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

/// The verb of a word; rules know more of them than requests do.
fn verb_of(word: &str) -> Verb {
    match word {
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

/// An authorizer's answer, with a reason for people that may be empty.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// Yes.
    Allow(Arc<str>),
    /// No, whatever others say.
    Deny(Arc<str>),
    /// Nothing known; nobody else saying yes means no.
    NoOpinion(Arc<str>),
}

impl Verdict {
    /// Whether it is a yes.
    pub fn is_allowed(&self) -> bool {
        matches!(self, Self::Allow(_))
    }

    /// Why.
    pub fn reason(&self) -> &str {
        match self {
            Self::Allow(reason) | Self::Deny(reason) | Self::NoOpinion(reason) => reason,
        }
    }
}

impl From<Decision> for Verdict {
    fn from(decision: Decision) -> Self {
        match decision {
            Decision::Allow => Self::Allow(Arc::default()),
            Decision::NoOpinion(reason) => Self::NoOpinion(reason.into()),
        }
    }
}

/// A denial becomes an opinion that others may overrule, since a decision knows no other: who asks several authorizers asks for verdicts.
impl From<Verdict> for Decision {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Allow(_) => Self::Allow,
            Verdict::Deny(reason) | Verdict::NoOpinion(reason) => Self::NoOpinion(reason.as_ref().to_owned()),
        }
    }
}

/// What somebody may do, as far as it can be listed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RuleList {
    /// The rules.
    pub rules: Vec<PolicyRule>,
    /// Whether there may be more.
    pub is_incomplete: bool,
    /// What went wrong with listing them; empty when nothing did.
    pub error: String,
}

impl RuleList {
    /// A list of these rules.
    pub fn new(rules: impl IntoIterator<Item = PolicyRule>) -> Self {
        Self { rules: rules.into_iter().collect(), ..Self::default() }
    }

    /// Everything.
    pub fn everything() -> Self {
        Self::new([PolicyRule::new(["*"], ["*"], ["*"]), PolicyRule::of_urls(["*"], ["*"])])
    }
}
