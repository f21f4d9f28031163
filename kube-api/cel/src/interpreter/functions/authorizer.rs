//! The CEL `authorizer` library, with which expressions run authorization checks.

use std::sync::Arc;

use super::{BuiltinFunction, FunctionCallResult};
use crate::error::Failure;
use crate::interpreter::evaluate::{Evaluator, no_overload};
use crate::scalars::authorizer::{AuthorizerBuilderStage, AuthorizerCheck, AuthorizerDecision};
use crate::scalars::named_format::NamedFormat;
use crate::scalars::text::Text;
use crate::values::value::Value;

/// The cost of one authorization check, in units of the budget: just under the estimate of 350,000. As upstream,
/// two checks fit into an expression's limit of [`crate::MAX_COST`], and three do not.
const CHECK_COST: usize = 349_999;

/// Calls a method of a partly built check. Each method returns an extended copy, and `check` returns the decision.
pub(super) fn call<'d>(
    function: BuiltinFunction,
    run: &mut Evaluator<'d, '_>,
    check: &AuthorizerCheck,
    stage: AuthorizerBuilderStage,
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
        _ => Err(no_overload()),
    }
}

fn validate_service_account(namespace: &Text<'_>, name: &Text<'_>) -> Result<(String, String), Failure> {
    if !NamedFormat::Dns1123Subdomain.validate(name).is_empty() {
        return Err(Failure::Error("Invalid service account name".to_owned()));
    }
    if !NamedFormat::Dns1123Label.validate(namespace).is_empty() {
        return Err(Failure::Error("Invalid service account namespace".to_owned()));
    }
    Ok((namespace.to_string(), name.to_string()))
}

fn run_check<'d>(run: &mut Evaluator<'d, '_>, check: AuthorizerCheck) -> Result<Value<'d>, Failure> {
    run.charge_units(CHECK_COST)?;
    match run.authorization_decision(&check) {
        Some(decision) => Ok(Value::Decision(decision)),
        None => Err(Failure::NeedsAuthorization(Box::new(check))),
    }
}

pub(super) fn call_decision_method<'d>(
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
