//! The authorizer: what an expression can ask about rights.

use std::collections::HashMap;
use std::sync::Arc;

use crate::evaluate::Run;
use crate::functions::{Answer, Function};
use crate::value::Value;
use crate::{Failure, Text};

/// An authorization check: whether a user may perform a verb. Unset attributes are empty strings.
#[doc(alias("AuthorizationCheck", "Attributes"))]
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Question {
    /// Namespace and name of the service account to check; `None` for the requesting user.
    pub service_account: Option<(String, String)>,
    /// A non-resource path. If it is set, only it and the verb are used.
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

/// The authorization decision for a [`Question`].
#[doc(alias = "Decision")]
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ruling {
    /// Whether the request is allowed.
    pub allowed: bool,
    /// The authorizer's reason; may be empty.
    pub reason: String,
    /// The authorizer's error, if any.
    pub error: Option<String>,
}

impl Ruling {
    /// Creates a decision with its reason.
    #[must_use]
    pub fn new(allowed: bool, reason: impl Into<String>) -> Self {
        Self { allowed, reason: reason.into(), error: None }
    }
}

/// The known authorization decisions.
pub type Rulings = HashMap<Question, Arc<Ruling>>;

/// How far an authorization check has been built.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The principal.
    Whom,
    /// A path.
    Path,
    /// An API group.
    Group,
    /// A resource.
    Resource,
}

/// The cost of one question, which allows two in an expression, as upstream.
const COST: usize = 3_499_990;

pub(crate) fn call<'d>(
    function: Function,
    run: &mut Run<'d, '_>,
    (question, stage): (&Question, Stage),
    rest: &[Value<'d>],
) -> Answer<'d> {
    let mut next = question.clone();
    let then = match (function, stage, rest) {
        (Function::Check, Stage::Path | Stage::Resource, [Value::Text(verb)]) => {
            next.verb = verb.to_string();
            return ask(run, next).map(Some);
        }
        (Function::ServiceAccount, Stage::Whom, [Value::Text(namespace), Value::Text(name)]) => {
            next.service_account = Some(account(namespace, name)?);
            Stage::Whom
        }
        (Function::Path, Stage::Whom, [path]) => {
            next.path = given(path, "path")?;
            Stage::Path
        }
        (Function::Group, Stage::Whom, [Value::Text(group)]) => {
            next.group = group.to_string();
            Stage::Group
        }
        (Function::Resource, Stage::Group, [resource]) => {
            next.resource = given(resource, "resource")?;
            Stage::Resource
        }
        (_, Stage::Resource, [Value::Text(text)]) => {
            let Some(part) = part(&mut next, function) else { return Ok(None) };
            *part = text.to_string();
            Stage::Resource
        }
        _ => return Ok(None),
    };
    Ok(Some(Value::Authorizer(Arc::new(next), then)))
}

fn part(question: &mut Question, function: Function) -> Option<&mut String> {
    Some(match function {
        Function::Subresource => &mut question.subresource,
        Function::Namespace => &mut question.namespace,
        Function::Name => &mut question.name,
        Function::FieldSelector => &mut question.field_selector,
        Function::LabelSelector => &mut question.label_selector,
        _ => return None,
    })
}

fn given(value: &Value<'_>, what: &str) -> Result<String, Failure> {
    match value {
        Value::Text(text) if text.trim().is_empty() => Err(format!("{what} must not be empty").into()),
        Value::Text(text) => Ok(text.to_string()),
        _ => Err(crate::evaluate::no_overload()),
    }
}

fn account(namespace: &Text<'_>, name: &Text<'_>) -> Result<(String, String), Failure> {
    let wrong = |what: &str| Err(Failure::Error(format!("Invalid service account {what}")));
    if !crate::named::NamedFormat::Dns1123Subdomain.complaints(name).is_empty() {
        return wrong("name");
    }
    if !crate::named::NamedFormat::Dns1123Label.complaints(namespace).is_empty() {
        return wrong("namespace");
    }
    Ok((namespace.to_string(), name.to_string()))
}

fn ask<'d>(run: &mut Run<'d, '_>, question: Question) -> Result<Value<'d>, Failure> {
    run.pay(COST)?;
    match run.ruling(&question) {
        Some(ruling) => Ok(Value::Decision(ruling)),
        None => Err(Failure::Unanswered(Box::new(question))),
    }
}

pub(crate) fn of_ruling<'d>(function: Function, ruling: &Ruling) -> Option<Value<'d>> {
    Some(match function {
        Function::Allowed => Value::Bool(ruling.allowed),
        Function::Reason => Value::text(ruling.reason.as_str()),
        Function::Errored => Value::Bool(ruling.error.is_some()),
        Function::Error => Value::text(ruling.error.as_deref().unwrap_or_default()),
        _ => return None,
    })
}
