//! The CEL `authorizer` library, with which expressions run authorization checks.

use std::collections::HashMap;
use std::sync::Arc;

use crate::evaluate::Evaluator;
use crate::functions::{BuiltinFunction, FunctionCallResult};
use crate::value::Value;
use crate::{Failure, Text};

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

/// The cost of one authorization check. As upstream, it allows two checks per expression.
const CHECK_COST: usize = 3_499_990;

pub(crate) fn call<'d>(
    function: BuiltinFunction,
    run: &mut Evaluator<'d, '_>,
    (check, stage): (&AuthorizerCheck, AuthorizerBuilderStage),
    rest: &[Value<'d>],
) -> FunctionCallResult<'d> {
    let mut next = check.clone();
    let next_stage = match (function, stage, rest) {
        (
            BuiltinFunction::Check,
            AuthorizerBuilderStage::Path | AuthorizerBuilderStage::Resource,
            [Value::Text(verb)],
        ) => {
            next.verb = verb.to_string();
            return run_check(run, next).map(Some);
        }
        (
            BuiltinFunction::ServiceAccount,
            AuthorizerBuilderStage::Principal,
            [Value::Text(namespace), Value::Text(name)],
        ) => {
            next.service_account = Some(validate_service_account(namespace, name)?);
            AuthorizerBuilderStage::Principal
        }
        (BuiltinFunction::Path, AuthorizerBuilderStage::Principal, [path]) => {
            next.path = non_empty_text(path, "path")?;
            AuthorizerBuilderStage::Path
        }
        (BuiltinFunction::Group, AuthorizerBuilderStage::Principal, [Value::Text(group)]) => {
            next.group = group.to_string();
            AuthorizerBuilderStage::Group
        }
        (BuiltinFunction::Resource, AuthorizerBuilderStage::Group, [resource]) => {
            next.resource = non_empty_text(resource, "resource")?;
            AuthorizerBuilderStage::Resource
        }
        (_, AuthorizerBuilderStage::Resource, [Value::Text(text)]) => {
            let Some(attribute) = attribute_mut(&mut next, function) else { return Ok(None) };
            *attribute = text.to_string();
            AuthorizerBuilderStage::Resource
        }
        _ => return Ok(None),
    };
    Ok(Some(Value::Authorizer(Arc::new(next), next_stage)))
}

fn attribute_mut(check: &mut AuthorizerCheck, function: BuiltinFunction) -> Option<&mut String> {
    Some(match function {
        BuiltinFunction::Subresource => &mut check.subresource,
        BuiltinFunction::Namespace => &mut check.namespace,
        BuiltinFunction::Name => &mut check.name,
        BuiltinFunction::FieldSelector => &mut check.field_selector,
        BuiltinFunction::LabelSelector => &mut check.label_selector,
        _ => return None,
    })
}

fn non_empty_text(value: &Value<'_>, what: &str) -> Result<String, Failure> {
    match value {
        Value::Text(text) if text.trim().is_empty() => Err(format!("{what} must not be empty").into()),
        Value::Text(text) => Ok(text.to_string()),
        _ => Err(crate::evaluate::no_overload()),
    }
}

fn validate_service_account(namespace: &Text<'_>, name: &Text<'_>) -> Result<(String, String), Failure> {
    let invalid = |what: &str| Err(Failure::Error(format!("Invalid service account {what}")));
    if !crate::named_format::NamedFormat::Dns1123Subdomain.validate(name).is_empty() {
        return invalid("name");
    }
    if !crate::named_format::NamedFormat::Dns1123Label.validate(namespace).is_empty() {
        return invalid("namespace");
    }
    Ok((namespace.to_string(), name.to_string()))
}

fn run_check<'d>(run: &mut Evaluator<'d, '_>, check: AuthorizerCheck) -> Result<Value<'d>, Failure> {
    run.charge_alloc(CHECK_COST)?;
    match run.authorization_decision(&check) {
        Some(decision) => Ok(Value::Decision(decision)),
        None => Err(Failure::Unanswered(Box::new(check))),
    }
}

pub(crate) fn call_decision_method<'d>(
    function: BuiltinFunction,
    decision: &AuthorizerDecision,
) -> Option<Value<'d>> {
    Some(match function {
        BuiltinFunction::Allowed => Value::Bool(decision.allowed),
        BuiltinFunction::Reason => Value::text(decision.reason.as_str()),
        BuiltinFunction::Errored => Value::Bool(decision.error.is_some()),
        BuiltinFunction::Error => Value::text(decision.error.as_deref().unwrap_or_default()),
        _ => return None,
    })
}
