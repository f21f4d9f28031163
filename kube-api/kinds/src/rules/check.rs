//! From an object to what it breaks.

use std::collections::HashMap;

use kube_api_cel::{Failure, Scope, Value as Cel};
use kube_api_schema::field::{FieldError, FieldErrorKind};
use serde_json::Value;

use super::rule::Rule;
use super::{Node, Variables};
use crate::notes;

/// What all rules of an object may cost together, as upstream.
const BUDGET: u64 = 10_000_000;
/// The longest message that an expression may make, in bytes.
const MAX_MESSAGE: usize = 5 * 1024;
/// More broken rules are not named.
const MAX_ERRORS: usize = 200;

pub(super) fn check(node: &Node, new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut run = Run { budget: BUDGET, errors: Vec::new() };
    // An error here says that enough is said: that the budget has ended is among the others.
    let _ = run.node(node, "", (new, old), false);
    run.errors
}

/// The budget has ended, or enough rules are broken.
struct Ended;

struct Run {
    budget: u64,
    errors: Vec<FieldError>,
}

/// A new value and the old one that belongs to it.
type Pair<'v> = (&'v Value, Option<&'v Value>);

fn error(kind: FieldErrorKind, path: &str, value: Option<Value>, detail: impl Into<String>) -> FieldError {
    let path = if path.is_empty() { "<nil>" } else { path }.to_owned();
    FieldError { kind, path, value, detail: detail.into() }
}

fn child(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

impl Run {
    /// `same`: the closest value around this one that has an old one is as it was.
    fn node(&mut self, node: &Node, path: &str, (new, old): Pair<'_>, same: bool) -> Result<(), Ended> {
        if new.is_null() {
            return Ok(());
        }
        let old = old.filter(|old| !old.is_null());
        let same = old.map_or(same, |old| old == new);
        if let Some(variables) = &node.scope {
            self.rules(node, variables, path, (new, old), same)?;
        }
        if let (Some(items), Some(list)) = (&node.items, new.as_array()) {
            let known = node.keys.as_ref().map(|keys| (keys, by_name(old, keys)));
            for (at, item) in list.iter().enumerate() {
                let before = known.as_ref().and_then(|(keys, known)| known.get(&name(item, keys)).copied());
                self.node(items, &format!("{path}[{at}]"), (item, before), same)?;
            }
        }
        for (name, value) in new.as_object().into_iter().flatten() {
            let before = old.and_then(|old| old.get(name));
            if let Some(additional) = &node.additional {
                self.node(additional, &format!("{path}[{name}]"), (value, before), same)?;
            }
            if let Some(property) = node.properties.get(name) {
                self.node(property, &child(path, name), (value, before), same)?;
            }
        }
        Ok(())
    }

    fn rules(
        &mut self,
        node: &Node,
        variables: &Variables,
        path: &str,
        (new, old): Pair<'_>,
        same: bool,
    ) -> Result<(), Ended> {
        let (of, before) = (&variables.of, old.map(|old| Cel::typed(old, &variables.of)));
        let optional = Cel::Optional(before.clone().map(Into::into));
        for rule in &node.rules {
            if rule.compares && old.is_none() && !rule.optional {
                continue;
            }
            if self.errors.len() >= MAX_ERRORS {
                return Err(Ended);
            }
            let earlier = if rule.optional { optional.clone() } else { before.clone().unwrap_or(Cel::Null) };
            let environment = variables.of(rule.optional);
            let mut scope = Scope::new(environment, vec![Cel::typed(new, of), earlier]);
            let found = scope.evaluate(&rule.program, &mut self.budget);
            let failed = |detail: String| {
                error(FieldErrorKind::Invalid, path, Some(node.kind.as_str().into()), detail)
            };
            match found {
                Ok(Cel::Bool(true)) => {}
                Ok(_) => {
                    let detail = self.message(rule, &mut scope);
                    let broken = broken(node, rule, path, new, detail);
                    if same && !rule.compares {
                        notes::warn(broken.to_string());
                    } else {
                        self.errors.push(broken);
                    }
                }
                Err(Failure::TooDear) => {
                    self.errors.push(failed(too_dear(rule, self.budget)));
                    return Err(Ended);
                }
                Err(failure) => self.errors.push(failed(nonsense(rule, &failure))),
            }
        }
        Ok(())
    }

    fn message(&mut self, rule: &Rule, scope: &mut Scope<'_>) -> String {
        if let Some(program) = &rule.message_program
            && let Ok(Cel::Text(message)) = scope.evaluate(program, &mut self.budget)
        {
            let message = message.trim();
            if !message.is_empty() && message.len() <= MAX_MESSAGE && !message.contains('\n') {
                return message.to_owned();
            }
        }
        if rule.message.is_empty() { format!("failed rule: {}", rule.text) } else { rule.message.clone() }
    }
}

fn too_dear(rule: &Rule, left: u64) -> String {
    if left == 0 {
        return "validation failed due to running out of cost budget, no further validation rules will be run"
            .to_owned();
    }
    format!(
        "'{}': no further validation rules will be run due to call cost exceeds limit for rule: {}",
        Failure::TooDear,
        rule.name()
    )
}

fn nonsense(rule: &Rule, failure: &Failure) -> String {
    let text = failure.to_string();
    if text.starts_with("no such overload") {
        let why = "call arguments did not match a supported operator, function or macro signature for rule";
        return format!("'{text}': {why}: {}", rule.name());
    }
    format!("{text} evaluating rule: {}", rule.name())
}

fn broken(node: &Node, rule: &Rule, path: &str, new: &Value, detail: String) -> FieldError {
    let path = if rule.field.is_empty() { path.to_owned() } else { child(path, &rule.field) };
    let value = (!matches!(node.kind.as_str(), "object" | "array")).then(|| new.clone());
    match rule.reason.as_str() {
        "FieldValueForbidden" => error(FieldErrorKind::Forbidden, &path, None, detail),
        "FieldValueRequired" => error(FieldErrorKind::Required, &path, None, detail),
        "FieldValueDuplicate" => error(FieldErrorKind::Duplicate, &path, value, ""),
        _ => error(FieldErrorKind::Invalid, &path, value, detail),
    }
}

/// What tells an element of a list from the others, as text.
fn name(item: &Value, keys: &[String]) -> String {
    keys.iter().map(|key| item.get(key).map_or_else(String::new, Value::to_string) + ",").collect()
}

/// The old elements by their names, so that none is looked for among all of a long list. Of those that are called the same the first counts.
fn by_name<'o>(old: Option<&'o Value>, keys: &[String]) -> HashMap<String, &'o Value> {
    let mut known = HashMap::new();
    for item in old.and_then(Value::as_array).into_iter().flatten() {
        known.entry(name(item, keys)).or_insert(item);
    }
    known
}
