//! Evaluates CEL validation rules against a custom resource.

use std::collections::HashMap;

use kube_api_cel::{Failure, Scope, Value as Cel};
use kube_api_schema::field::{FieldError, FieldErrorKind};
use serde_json::Value;

use super::rule::{CelValidationRule, ViolationReason};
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
    let root = CorrelatedValue { new, old, is_unchanged: false };

    // `Err` only means that evaluation stopped early. An exhausted budget is already recorded in `errors`.
    let _ = evaluator.evaluate_node(node, "", root);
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
#[derive(Clone, Copy)]
struct CorrelatedValue<'v> {
    new: &'v Value,
    old: Option<&'v Value>,
    /// Whether the value, or else its nearest ancestor with a correlated old value, did not change. This
    /// enables ratcheting.
    is_unchanged: bool,
}

impl CelRuleEvaluator<'_> {
    /// Evaluates the rules at and below `node`. `value` arrives with the `is_unchanged` of its parent.
    fn evaluate_node(
        &mut self,
        node: &CelRuleNode,
        path: &str,
        mut value: CorrelatedValue<'_>,
    ) -> Result<(), EvaluationLimitReached> {
        if value.new.is_null() {
            return Ok(());
        }

        value.old = value.old.filter(|old| !old.is_null());
        if let Some(old) = value.old {
            value.is_unchanged = old == value.new;
        }
        if let Some(environments) = &node.scope {
            self.evaluate_rules(node, environments, path, value)?;
        }

        if let Some(items) = &node.items
            && let Some(list) = value.new.as_array()
        {
            // Only the items of a `map` list can be correlated with old ones.
            let old_items = node.list_map_keys.as_deref().map(|keys| ItemsByKey::new(value.old, keys));
            for (index, new) in list.iter().enumerate() {
                let old = old_items.as_ref().and_then(|old_items| old_items.find(new));
                self.evaluate_node(
                    items,
                    &format!("{path}[{index}]"),
                    CorrelatedValue { new, old, ..value },
                )?;
            }
        }

        let Some(fields) = value.new.as_object() else { return Ok(()) };
        for (name, new) in fields {
            let old = value.old.and_then(|old| old.get(name));
            let field = CorrelatedValue { new, old, ..value };
            if let Some(additional) = &node.additional {
                self.evaluate_node(additional, &format!("{path}[{name}]"), field)?;
            }
            if let Some(property) = node.properties.get(name) {
                self.evaluate_node(property, &child_path(path, name), field)?;
            }
        }
        Ok(())
    }

    fn evaluate_rules(
        &mut self,
        node: &CelRuleNode,
        environments: &CelRuleEnvironments,
        path: &str,
        value: CorrelatedValue<'_>,
    ) -> Result<(), EvaluationLimitReached> {
        let self_type = &environments.self_type;
        let old = value.old.map(|old| Cel::typed(old, self_type));
        let optional_old = Cel::Optional(old.clone().map(Into::into));

        for rule in &node.rules {
            if rule.is_transition && old.is_none() && !rule.optional_old_self {
                continue;
            }
            if self.errors.len() >= MAX_ERRORS {
                return Err(EvaluationLimitReached);
            }

            let old_self =
                if rule.optional_old_self { optional_old.clone() } else { old.clone().unwrap_or(Cel::Null) };
            let environment = environments.environment(rule.optional_old_self);
            let mut scope = Scope::new(environment, vec![Cel::typed(value.new, self_type), old_self]);
            let result = scope.evaluate(&rule.program, &mut self.budget);

            match result {
                Ok(Cel::Bool(true)) => {}
                Ok(_) => {
                    let detail = self.message(rule, &mut scope);
                    let violation = rule_violation(node, rule, path, value.new, detail);

                    // Ratcheting lets an update keep a stored value that is invalid. A transition rule judges
                    // the update itself, so it applies to unchanged values too.
                    if value.is_unchanged && !rule.is_transition {
                        (self.warn)(violation.to_string());
                    } else {
                        self.errors.push(violation);
                    }
                }
                Err(Failure::CostLimitExceeded) => {
                    self.errors.push(evaluation_error(node, path, cost_exceeded_message(rule, self.budget)));
                    return Err(EvaluationLimitReached);
                }
                Err(failure) => {
                    self.errors.push(evaluation_error(node, path, evaluation_error_message(rule, &failure)));
                }
            }
        }
        Ok(())
    }

    /// Returns the message of a violated rule: the result of its `messageExpression` if that is usable, or else
    /// its `message`, or else its expression.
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

fn error(kind: FieldErrorKind, path: &str, value: Option<Value>, detail: impl Into<String>) -> FieldError {
    let path = if path.is_empty() { "<nil>" } else { path };
    FieldError { kind, path: path.to_owned(), value, detail: detail.into() }
}

fn child_path(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

/// Returns the error for a rule that could not be evaluated. It shows the schema's type in place of the value.
fn evaluation_error(node: &CelRuleNode, path: &str, detail: String) -> FieldError {
    error(FieldErrorKind::Invalid, path, Some(node.schema_type.as_str().into()), detail)
}

fn cost_exceeded_message(rule: &CelValidationRule, remaining_budget: u64) -> String {
    if remaining_budget == 0 {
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
    let value = match node.schema_type.as_str() {
        "object" | "array" => None,
        _ => Some(new.clone()),
    };

    match rule.reason {
        ViolationReason::Forbidden => error(FieldErrorKind::Forbidden, &path, None, detail),
        ViolationReason::Required => error(FieldErrorKind::Required, &path, None, detail),
        ViolationReason::Duplicate => error(FieldErrorKind::Duplicate, &path, value, ""),
        ViolationReason::Invalid => error(FieldErrorKind::Invalid, &path, value, detail),
    }
}

/// The items of a `map` list, indexed to avoid a linear search per item. For duplicate keys, the first item wins.
struct ItemsByKey<'k, 'v> {
    keys: &'k [String],
    items: HashMap<String, &'v Value>,
}

impl<'k, 'v> ItemsByKey<'k, 'v> {
    fn new(list: Option<&'v Value>, keys: &'k [String]) -> Self {
        let mut items = HashMap::new();
        if let Some(Value::Array(list)) = list {
            for item in list {
                items.entry(map_item_key(item, keys)).or_insert(item);
            }
        }
        Self { keys, items }
    }

    /// Returns the item that has the same keys as `item`.
    fn find(&self, item: &Value) -> Option<&'v Value> {
        self.items.get(&map_item_key(item, self.keys)).copied()
    }
}

/// Returns the merge key of a `map` list item, as a string.
fn map_item_key(item: &Value, keys: &[String]) -> String {
    keys.iter().map(|key| item.get(key).map_or_else(String::new, Value::to_string) + ",").collect()
}
