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
    /// Applies its children to a field of the current value.
    Field(FieldPathStep, Vec<FieldRuleNode>),
    /// Applies its children to the current value.
    Group(Vec<FieldRuleNode>),
    /// Applies its children if the current value satisfies the predicate.
    When(fn(&Value) -> bool, Vec<FieldRuleNode>),
    /// Applies its children with another field name in the path of their errors.
    ReportAs(&'static str, Vec<FieldRuleNode>),
    /// Checks the current value.
    Leaf(FieldConstraint),
}

/// One segment of a rule's path.
#[derive(Debug, Clone, Copy, PartialEq)]
struct FieldPathStep {
    name: &'static str,
    /// Whether the segment ends in `!`.
    default_to_empty: bool,
    /// Whether the segment ends in `[]`.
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
    let mut nodes = Vec::new();
    for (path, check) in rules {
        if let Some(node) = compile_check(gates, *check, filter) {
            insert(&mut nodes, path, &node);
        }
    }
    nodes
}

/// Compiles one check. Returns `None` if `gates` and `filter` leave nothing of it to run.
fn compile_check(
    gates: BehaviorGates,
    check: FieldConstraint,
    filter: fn(FieldConstraint) -> bool,
) -> Option<FieldRuleNode> {
    let node = match check {
        FieldConstraint::Include(rules) => FieldRuleNode::Group(compile_rules(gates, rules, filter)),
        FieldConstraint::Since(first, rules) => {
            if gates.level < first {
                return None;
            }
            FieldRuleNode::Group(compile_rules(gates, rules, filter))
        }
        FieldConstraint::Gated(gate, if_enabled, if_disabled) => {
            let rules = if gates.is_enabled(gate) { if_enabled } else { if_disabled };
            FieldRuleNode::Group(compile_rules(gates, rules, filter))
        }
        FieldConstraint::When(predicate, rules) => {
            FieldRuleNode::When(predicate, compile_rules(gates, rules, filter))
        }
        FieldConstraint::ReportAs(name, inner) => {
            FieldRuleNode::ReportAs(name, compile_rules(gates, &[("", *inner)], filter))
        }
        _ if filter(check) => FieldRuleNode::Leaf(check),
        _ => return None,
    };

    // Prune empty branches, so that a walk does not descend into fields without checks.
    if let FieldRuleNode::Group(children)
    | FieldRuleNode::When(_, children)
    | FieldRuleNode::ReportAs(_, children) = &node
        && children.is_empty()
    {
        return None;
    }
    Some(node)
}

/// Adds `node` to the tree at a rule's path.
fn insert(nodes: &mut Vec<FieldRuleNode>, path: &'static str, node: &FieldRuleNode) {
    if path.is_empty() {
        nodes.push(node.clone());
        return;
    }

    let (first, rest) = path.split_once('.').unwrap_or((path, ""));
    for part in first.split('|') {
        let name = part.trim_end_matches(['!', '[', ']']);
        let step =
            FieldPathStep { name, default_to_empty: part.ends_with('!'), each_item: part.ends_with(']') };

        // Only the last node is shared. Merging into an earlier one would change the order of errors.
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
            FieldRuleNode::Group(inside) => walk(inside, errors, cursor, path),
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
    parent: ValidatedField<'_>,
    path: &FieldPath<'_>,
) {
    let value = parent.value.field(step.name).unwrap_or(&Value::Null);
    if !step.each_item {
        // A field that an update removes does not count as absent, so that update checks see its old value.
        let old = parent.old.field(step.name).unwrap_or(&Value::Null);
        let is_absent = value.is_null() && old.is_null() && !step.default_to_empty;
        walk(inside, errors, ValidatedField { value, old, parent: parent.value, is_absent }, path);
        return;
    }

    match value {
        Value::Array(list) => {
            for (index, item) in list.iter().enumerate() {
                walk(inside, errors, ValidatedField::new(item), &path.index(index));
            }
        }
        Value::Object(map) => {
            for (key, entry) in map {
                walk(inside, errors, ValidatedField::new(entry), &path.key(key));
            }
        }
        _ => {}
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
