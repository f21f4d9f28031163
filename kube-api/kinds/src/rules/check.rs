//! Evaluates CEL validation rules against a custom resource.

use std::collections::HashMap;

use kube_api_cel::{Failure, Scope, Value as Cel};
use kube_api_schema::field::{FieldError, FieldErrorKind};
use serde_json::Value;

use super::rule::CelValidationRule;
use super::{CelRuleEnvironments, CelRuleNode};

/// The runtime cost budget for all rules of one object, as upstream.
const RUNTIME_COST_BUDGET: u64 = 10_000_000;
/// The maximum length of a `messageExpression` result, in bytes.
const MAX_MESSAGE: usize = 5 * 1024;
/// Evaluation stops after this many errors.
const MAX_ERRORS: usize = 200;

pub(super) fn check(
    node: &CelRuleNode,
    new: &Value,
    old: Option<&Value>,
    warn: &dyn Fn(String),
) -> Vec<FieldError> {
    let mut evaluator = CelRuleEvaluator { budget: RUNTIME_COST_BUDGET, errors: Vec::new(), warn };
    // `Err` only means that evaluation stopped early. An exhausted budget is already recorded in `errors`.
    let _ = evaluator.evaluate_node(node, "", (new, old), false);
    evaluator.errors
}

/// Evaluation stopped early, because a cost limit or the error limit was reached.
struct EvaluationLimitReached;

struct CelRuleEvaluator<'w> {
    budget: u64,
    errors: Vec<FieldError>,
    /// Receives the violations that ratcheting tolerates. They are not collected here, because [`MAX_ERRORS`] does
    /// not count them, and a large object may have one for every list item.
    warn: &'w dyn Fn(String),
}

/// A new value and its correlated old value, if any.
type NewAndOldValue<'v> = (&'v Value, Option<&'v Value>);

fn error(kind: FieldErrorKind, path: &str, value: Option<Value>, detail: impl Into<String>) -> FieldError {
    let path = if path.is_empty() { "<nil>" } else { path }.to_owned();
    FieldError { kind, path, value, detail: detail.into() }
}

fn child_path(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

impl CelRuleEvaluator<'_> {
    /// Evaluates the rules at and below `node`. `unchanged` is true if the nearest ancestor with a
    /// correlated old value did not change, which enables ratcheting.
    fn evaluate_node(
        &mut self,
        node: &CelRuleNode,
        path: &str,
        (new, old): NewAndOldValue<'_>,
        unchanged: bool,
    ) -> Result<(), EvaluationLimitReached> {
        if new.is_null() {
            return Ok(());
        }
        let old = old.filter(|old| !old.is_null());
        let unchanged = old.map_or(unchanged, |old| old == new);
        if let Some(variables) = &node.scope {
            self.evaluate_rules(node, variables, path, (new, old), unchanged)?;
        }
        if let (Some(items), Some(list)) = (&node.items, new.as_array()) {
            let old_items = node.list_map_keys.as_ref().map(|keys| (keys, index_by_key(old, keys)));
            for (at, item) in list.iter().enumerate() {
                let before = old_items
                    .as_ref()
                    .and_then(|(keys, old_items)| old_items.get(&map_item_key(item, keys)).copied());
                self.evaluate_node(items, &format!("{path}[{at}]"), (item, before), unchanged)?;
            }
        }
        for (name, value) in new.as_object().into_iter().flatten() {
            let before = old.and_then(|old| old.get(name));
            if let Some(additional) = &node.additional {
                self.evaluate_node(additional, &format!("{path}[{name}]"), (value, before), unchanged)?;
            }
            if let Some(property) = node.properties.get(name) {
                self.evaluate_node(property, &child_path(path, name), (value, before), unchanged)?;
            }
        }
        Ok(())
    }

    fn evaluate_rules(
        &mut self,
        node: &CelRuleNode,
        variables: &CelRuleEnvironments,
        path: &str,
        (new, old): NewAndOldValue<'_>,
        unchanged: bool,
    ) -> Result<(), EvaluationLimitReached> {
        let of = &variables.self_type;
        let before = old.map(|old| Cel::typed(old, &variables.self_type));
        let optional = Cel::Optional(before.clone().map(Into::into));
        for rule in &node.rules {
            if rule.is_transition && old.is_none() && !rule.optional_old_self {
                continue;
            }
            if self.errors.len() >= MAX_ERRORS {
                return Err(EvaluationLimitReached);
            }
            let old_self =
                if rule.optional_old_self { optional.clone() } else { before.clone().unwrap_or(Cel::Null) };
            let environment = variables.environment(rule.optional_old_self);
            let mut scope = Scope::new(environment, vec![Cel::typed(new, of), old_self]);
            let result = scope.evaluate(&rule.program, &mut self.budget);
            let failed = |detail: String| {
                error(FieldErrorKind::Invalid, path, Some(node.schema_type.as_str().into()), detail)
            };
            match result {
                Ok(Cel::Bool(true)) => {}
                Ok(_) => {
                    let detail = self.message(rule, &mut scope);
                    let violation = rule_violation(node, rule, path, new, detail);
                    if unchanged && !rule.is_transition {
                        (self.warn)(violation.to_string());
                    } else {
                        self.errors.push(violation);
                    }
                }
                Err(Failure::CostLimitExceeded) => {
                    self.errors.push(failed(cost_exceeded_message(rule, self.budget)));
                    return Err(EvaluationLimitReached);
                }
                Err(failure) => self.errors.push(failed(evaluation_error_message(rule, &failure))),
            }
        }
        Ok(())
    }

    fn message(&mut self, rule: &CelValidationRule, scope: &mut Scope<'_>) -> String {
        if let Some(program) = &rule.message_program
            && let Ok(Cel::Text(message)) = scope.evaluate(program, &mut self.budget)
        {
            let message = message.trim();
            if !message.is_empty() && message.len() <= MAX_MESSAGE && !message.contains('\n') {
                return message.to_owned();
            }
        }
        if rule.message.is_empty() {
            format!("failed rule: {}", rule.expression)
        } else {
            rule.message.clone()
        }
    }
}

fn cost_exceeded_message(rule: &CelValidationRule, left: u64) -> String {
    if left == 0 {
        return "validation failed due to running out of cost budget, no further validation rules will be run"
            .to_owned();
    }
    format!(
        "'{}': no further validation rules will be run due to call cost exceeds limit for rule: {}",
        Failure::CostLimitExceeded,
        rule.name()
    )
}

fn evaluation_error_message(rule: &CelValidationRule, failure: &Failure) -> String {
    if *failure == Failure::NoSuchOverload {
        let why = "call arguments did not match a supported operator, function or macro signature for rule";
        return format!("'{failure}': {why}: {}", rule.name());
    }
    format!("{failure} evaluating rule: {}", rule.name())
}

fn rule_violation(
    node: &CelRuleNode,
    rule: &CelValidationRule,
    path: &str,
    new: &Value,
    detail: String,
) -> FieldError {
    let path = if rule.field_path.is_empty() { path.to_owned() } else { child_path(path, &rule.field_path) };
    let value = (!matches!(node.schema_type.as_str(), "object" | "array")).then(|| new.clone());
    match rule.reason.as_str() {
        "FieldValueForbidden" => error(FieldErrorKind::Forbidden, &path, None, detail),
        "FieldValueRequired" => error(FieldErrorKind::Required, &path, None, detail),
        "FieldValueDuplicate" => error(FieldErrorKind::Duplicate, &path, value, ""),
        _ => error(FieldErrorKind::Invalid, &path, value, detail),
    }
}

/// Returns the merge key of a `map` list item, as a string.
fn map_item_key(item: &Value, keys: &[String]) -> String {
    keys.iter().map(|key| item.get(key).map_or_else(String::new, Value::to_string) + ",").collect()
}

/// Indexes the old list items by merge key, to avoid a linear search per item. For duplicate keys, the first
/// item wins.
fn index_by_key<'o>(old: Option<&'o Value>, keys: &[String]) -> HashMap<String, &'o Value> {
    let mut old_items = HashMap::new();
    for item in old.and_then(Value::as_array).into_iter().flatten() {
        old_items.entry(map_item_key(item, keys)).or_insert(item);
    }
    old_items
}
