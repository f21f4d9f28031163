//! Checks as data: where a value lies, and what it must be.
//!
//! A path is relative to the object and made of names joined by dots:
//! - `name`: go into the field; without it what lies deeper is not checked,
//! - `name!`: go into the field as if it were an empty object when it is not there,
//! - `name[]`: each element of the list, or each entry of the map,
//! - `one|other`: the line with each of them.
//!
//! Lines that begin alike are walked together, so that complaints come in the order in which upstream finds them: all about
//! one element, then all about the next. Nothing is written down as long as nothing is wrong.

use kube_api_schema::Level;
use serde_json::Value;

use super::{Check, Errors, Line, Path, ROOT, Reach};

/// A table, ready to be applied.
#[derive(Debug)]
pub(super) struct Checks(Vec<Node>);

#[derive(Debug, Clone)]
enum Node {
    Inside(Step, Vec<Node>),
    When(fn(&Value) -> bool, Vec<Node>),
    Called(&'static str, Vec<Node>),
    Here(Check),
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct Step {
    name: &'static str,
    made: bool,
    each: bool,
}

/// What a walk has reached.
#[derive(Clone, Copy)]
pub(super) struct Spot<'v> {
    pub(super) value: &'v Value,
    /// What was there before an update; not known inside of lists and maps.
    pub(super) old: &'v Value,
    pub(super) holder: &'v Value,
    /// Whether nothing is here, so that nothing lies deeper.
    is_end: bool,
}

impl<'v> Spot<'v> {
    fn new(value: &'v Value) -> Self {
        Self { value, old: &Value::Null, holder: &Value::Null, is_end: false }
    }

    pub(super) fn count(self) -> i64 {
        self.value.as_i64().unwrap_or(0)
    }
}

impl Checks {
    pub(super) const NONE: Self = Self(Vec::new());

    /// The lines that are about a value as it stands, if they are the same at every level.
    pub(super) fn new(lines: &[Line]) -> Self {
        Self::at(Level::LATEST, lines)
    }

    /// The lines that are about a value as it stands.
    pub(super) fn at(level: Level, lines: &[Line]) -> Self {
        Self(nodes(level, lines, |check| !check.compares()))
    }

    /// The lines that are about what an update changes.
    pub(super) fn of_changes(level: Level, lines: &[Line]) -> Self {
        Self(nodes(level, lines, Check::compares))
    }

    /// Whatever is wrong with `value`, which lies at `path`.
    pub(super) fn apply(&self, errors: &mut Errors, value: &Value, path: &Path<'_>) {
        walk(&self.0, errors, Spot::new(value), path);
    }

    /// Whatever is wrong with an object that takes the place of `old`.
    pub(super) fn of(&self, new: &Value, old: &Value) -> Errors {
        let mut errors = Errors::default();
        walk(&self.0, &mut errors, Spot { old, ..Spot::new(new) }, ROOT);
        errors
    }
}

fn nodes(level: Level, lines: &[Line], wanted: fn(Check) -> bool) -> Vec<Node> {
    let mut all = Vec::new();
    for (path, check) in lines {
        let inside = |lines: &[Line]| Some(nodes(level, lines, wanted)).filter(|nodes| !nodes.is_empty());
        let node = match *check {
            Check::Since(first, _) if level < first => None,
            Check::Before(end, _) if level >= end => None,
            Check::Like(lines) | Check::Since(_, lines) | Check::Before(_, lines) => {
                inside(lines).map(|nodes| Node::When(|_| true, nodes))
            }
            Check::When(holds, lines) => inside(lines).map(|nodes| Node::When(holds, nodes)),
            Check::Called(name, check) => inside(&[("", *check)]).map(|nodes| Node::Called(name, nodes)),
            check => wanted(check).then_some(Node::Here(check)),
        };
        node.iter().for_each(|node| insert(&mut all, path, node));
    }
    all
}

fn insert(nodes: &mut Vec<Node>, path: &'static str, node: &Node) {
    if path.is_empty() {
        return nodes.push(node.clone());
    }
    let (first, rest) = path.split_once('.').unwrap_or((path, ""));
    for part in first.split('|') {
        let name = part.trim_end_matches(['!', '[', ']']);
        let step = Step { name, made: part.ends_with('!'), each: part.ends_with(']') };
        if !matches!(nodes.last(), Some(Node::Inside(last, _)) if *last == step) {
            nodes.push(Node::Inside(step, Vec::new()));
        }
        if let Some(Node::Inside(_, inside)) = nodes.last_mut() {
            insert(inside, rest, node);
        }
    }
}

fn walk(nodes: &[Node], errors: &mut Errors, spot: Spot<'_>, path: &Path<'_>) {
    for node in nodes {
        match node {
            Node::Here(check) => check.run(errors, spot, path),
            Node::When(holds, inside) if holds(spot.value) => walk(inside, errors, spot, path),
            Node::Called(name, inside) => walk(inside, errors, spot, &path.called(name)),
            Node::Inside(step, inside) if !spot.is_end => {
                enter(*step, inside, errors, spot, &path.to(step.name))
            }
            Node::When(..) | Node::Inside(..) => {}
        }
    }
}

fn enter(step: Step, inside: &[Node], errors: &mut Errors, from: Spot<'_>, path: &Path<'_>) {
    let [value, old] = [from.value, from.old].map(|holder| holder.field(step.name).unwrap_or(&Value::Null));
    if !step.each {
        let is_end = value.is_null() && old.is_null() && !step.made;
        return walk(inside, errors, Spot { value, old, holder: from.value, is_end }, path);
    }
    for (at, element) in value.as_array().into_iter().flatten().enumerate() {
        walk(inside, errors, Spot::new(element), &path.item(at));
    }
    for (key, entry) in value.as_object().into_iter().flatten() {
        walk(inside, errors, Spot::new(entry), &path.key(key));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use kube_api_schema::names;

    #[track_caller]
    fn check(object: Value, path: &str, expected: &[&str]) {
        let checks = Checks::new(&[
            ("made!.kind", Check::Required("say which")),
            ("list[].name", Check::Format(names::dns1123_label)),
            ("list[].mode", Check::OneOf(&["a", "b"])),
            ("list[].deep.size", Check::Within(1, 9)),
            ("list", Check::Required("")),
            ("policy", Check::Known(&["x"])),
        ]);
        let mut errors = Errors::default();
        checks.apply(&mut errors, &object, &Path::new(path));
        let found: Vec<_> = errors.0.iter().map(ToString::to_string).collect();
        assert_eq!(found.len(), expected.len(), "{found:?}");
        for (found, expected) in found.iter().zip(expected) {
            assert!(found.starts_with(expected), "{found}");
        }
    }

    #[test]
    fn complaints_come_element_by_element() {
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
