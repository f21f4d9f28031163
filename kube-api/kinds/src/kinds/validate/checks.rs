//! Table-driven validation: each rule is a field path and a check.
//!
//! A path is relative to the object and consists of names joined by dots:
//! - `name`: descends into the field; if it is absent, nested fields are not checked,
//! - `name!`: descends into the field, treating an absent field as an empty object,
//! - `name[]`: descends into each item of the list, or each entry of the map,
//! - `one|other`: applies the rule to each of these fields.
//!
//! Consecutive rules with a common prefix are walked together, so that errors come in upstream's order: all
//! errors of one item, then those of the next. No field path is formatted unless there is an error.

use kube_api_schema::Level;
use kube_api_schema::gates::BehaviorGates;
use serde_json::Value;

use super::{ErrorList, FieldConstraint, FieldPath, FieldRule, JsonLookupExt, ROOT};

/// A kind's list of validation rules, compiled into a tree.
#[derive(Debug)]
pub(super) struct CompiledFieldRules(Vec<FieldRuleNode>);

#[derive(Debug, Clone)]
enum FieldRuleNode {
    Field(FieldPathStep, Vec<FieldRuleNode>),
    When(fn(&Value) -> bool, Vec<FieldRuleNode>),
    ReportAs(&'static str, Vec<FieldRuleNode>),
    Leaf(FieldConstraint),
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct FieldPathStep {
    name: &'static str,
    default_to_empty: bool,
    each_item: bool,
}

/// The current position of a walk over an object.
#[derive(Clone, Copy)]
pub(super) struct ValidatedField<'v> {
    pub(super) value: &'v Value,
    /// The value before an update; `null` inside lists and maps, whose items are not correlated.
    pub(super) old: &'v Value,
    pub(super) parent: &'v Value,
    /// Whether the value is absent, so that nested fields are skipped.
    is_absent: bool,
}

impl<'v> ValidatedField<'v> {
    fn new(value: &'v Value) -> Self {
        Self { value, old: &Value::Null, parent: &Value::Null, is_absent: false }
    }

    pub(super) fn as_number(self) -> i64 {
        self.value.as_i64().unwrap_or(0)
    }
}

impl CompiledFieldRules {
    pub(super) const NONE: Self = Self(Vec::new());

    /// Compiles the rules that validate a single value, for a rule list that is the same in all Kubernetes
    /// versions.
    pub(super) fn new(rules: &[FieldRule]) -> Self {
        Self::for_level(Level::LATEST.into(), rules)
    }

    /// Compiles the rules that validate a single value, for a Kubernetes version.
    pub(super) fn for_level(gates: BehaviorGates, rules: &[FieldRule]) -> Self {
        Self(compile_rules(gates, rules, |check| !check.is_update_check()))
    }

    /// Compiles the rules that compare the new and the old value of an update.
    pub(super) fn for_update(gates: BehaviorGates, rules: &[FieldRule]) -> Self {
        Self(compile_rules(gates, rules, FieldConstraint::is_update_check))
    }

    /// Validates `value`, which is at the field path `path`.
    pub(super) fn apply(&self, errors: &mut ErrorList, value: &Value, path: &FieldPath<'_>) {
        walk(&self.0, errors, ValidatedField::new(value), path);
    }

    /// Validates an object that replaces `old`.
    pub(super) fn validate_object(&self, new: &Value, old: &Value) -> ErrorList {
        let mut errors = ErrorList::default();
        walk(&self.0, &mut errors, ValidatedField { old, ..ValidatedField::new(new) }, ROOT);
        errors
    }
}

fn compile_rules(
    gates: BehaviorGates,
    rules: &[FieldRule],
    filter: fn(FieldConstraint) -> bool,
) -> Vec<FieldRuleNode> {
    let mut all = Vec::new();
    for (path, check) in rules {
        let inside =
            |rules: &[FieldRule]| Some(compile_rules(gates, rules, filter)).filter(|nodes| !nodes.is_empty());
        let node = match *check {
            FieldConstraint::Since(first, _) if gates.level < first => None,
            FieldConstraint::Gated(gate, rules, _) if gates.is_enabled(gate) => {
                inside(rules).map(|nodes| FieldRuleNode::When(|_| true, nodes))
            }
            FieldConstraint::Include(rules)
            | FieldConstraint::Since(_, rules)
            | FieldConstraint::Gated(_, _, rules) => {
                inside(rules).map(|nodes| FieldRuleNode::When(|_| true, nodes))
            }
            FieldConstraint::When(predicate, rules) => {
                inside(rules).map(|nodes| FieldRuleNode::When(predicate, nodes))
            }
            FieldConstraint::ReportAs(name, check) => {
                inside(&[("", *check)]).map(|nodes| FieldRuleNode::ReportAs(name, nodes))
            }
            check => filter(check).then_some(FieldRuleNode::Leaf(check)),
        };
        node.iter().for_each(|node| insert(&mut all, path, node));
    }
    all
}

fn insert(nodes: &mut Vec<FieldRuleNode>, path: &'static str, node: &FieldRuleNode) {
    if path.is_empty() {
        return nodes.push(node.clone());
    }
    let (first, rest) = path.split_once('.').unwrap_or((path, ""));
    for part in first.split('|') {
        let name = part.trim_end_matches(['!', '[', ']']);
        let step =
            FieldPathStep { name, default_to_empty: part.ends_with('!'), each_item: part.ends_with(']') };
        if !matches!(nodes.last(), Some(FieldRuleNode::Field(last, _)) if *last == step) {
            nodes.push(FieldRuleNode::Field(step, Vec::new()));
        }
        if let Some(FieldRuleNode::Field(_, inside)) = nodes.last_mut() {
            insert(inside, rest, node);
        }
    }
}

fn walk(nodes: &[FieldRuleNode], errors: &mut ErrorList, cursor: ValidatedField<'_>, path: &FieldPath<'_>) {
    for node in nodes {
        match node {
            FieldRuleNode::Leaf(check) => check.run(errors, cursor, path),
            FieldRuleNode::When(predicate, inside) if predicate(cursor.value) => {
                walk(inside, errors, cursor, path)
            }
            FieldRuleNode::ReportAs(name, inside) => walk(inside, errors, cursor, &path.with_name(name)),
            FieldRuleNode::Field(step, inside) if !cursor.is_absent => {
                walk_field(*step, inside, errors, cursor, &path.child(step.name))
            }
            FieldRuleNode::When(..) | FieldRuleNode::Field(..) => {}
        }
    }
}

fn walk_field(
    step: FieldPathStep,
    inside: &[FieldRuleNode],
    errors: &mut ErrorList,
    from: ValidatedField<'_>,
    path: &FieldPath<'_>,
) {
    let [value, old] = [from.value, from.old].map(|holder| holder.field(step.name).unwrap_or(&Value::Null));
    if !step.each_item {
        let is_end = value.is_null() && old.is_null() && !step.default_to_empty;
        return walk(
            inside,
            errors,
            ValidatedField { value, old, parent: from.value, is_absent: is_end },
            path,
        );
    }
    for (at, element) in value.as_array().into_iter().flatten().enumerate() {
        walk(inside, errors, ValidatedField::new(element), &path.index(at));
    }
    for (key, entry) in value.as_object().into_iter().flatten() {
        walk(inside, errors, ValidatedField::new(entry), &path.key(key));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use kube_api_values::names;

    #[track_caller]
    fn check(object: Value, path: &str, expected: &[&str]) {
        let checks = CompiledFieldRules::new(&[
            ("made!.kind", FieldConstraint::Required("say which")),
            ("list[].name", FieldConstraint::Format(names::dns1123_label)),
            ("list[].mode", FieldConstraint::OneOf(&["a", "b"])),
            ("list[].deep.size", FieldConstraint::InRange(1, 9)),
            ("list", FieldConstraint::Required("")),
            ("policy", FieldConstraint::OneOfIfSet(&["x"])),
        ]);
        let mut errors = ErrorList::default();
        checks.apply(&mut errors, &object, &FieldPath::new(path));
        let found: Vec<_> = errors.0.iter().map(ToString::to_string).collect();
        assert_eq!(found.len(), expected.len(), "{found:?}");
        for (found, expected) in found.iter().zip(expected) {
            assert!(found.starts_with(expected), "{found}");
        }
    }

    #[test]
    fn validation_errors_are_ordered_by_list_item() {
        check(
            json!({"list": [{"name": "A", "mode": ""}, {"mode": "c", "deep": {"size": 0}}], "policy": "y"}),
            "",
            &[
                "made.kind: Required value: say which",
                "list[0].name: Invalid value: \"A\": a lowercase RFC 1123 label",
                "list[0].mode: Required value",
                "list[1].mode: Unsupported value: \"c\": supported values: \"a\", \"b\"",
                "list[1].deep.size: Invalid value: 0: must be between 1 and 9, inclusive",
                "policy: Unsupported value: \"y\"",
            ],
        );
        check(json!({"made": {"kind": "k"}}), "spec", &["spec.list: Required value"]);
    }
}
