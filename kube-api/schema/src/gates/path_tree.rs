//! A set of field paths that is tested against an object in one walk.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::pointer::map_key;

/// One step of a field path. Lists need none, because they are traversed implicitly.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PathStep {
    /// Every value of a map.
    AnyKey,
    Field(String),
}

impl PathStep {
    /// Returns the step as it is shown in a warning.
    pub(super) fn as_str(&self) -> &str {
        match self {
            Self::AnyKey => "*",
            Self::Field(name) => name,
        }
    }

    pub(super) fn matches(&self, key: &str) -> bool {
        match self {
            Self::AnyKey => true,
            Self::Field(name) => name == key,
        }
    }
}

/// Field paths, merged by their common prefixes.
#[derive(Debug, Default)]
pub(super) struct PathTree {
    is_end: bool,
    children: BTreeMap<PathStep, Self>,
}

impl PathTree {
    pub(super) fn insert(&mut self, path: impl Iterator<Item = PathStep>) {
        let mut tree = self;
        for step in path {
            tree = tree.children.entry(step).or_default();
        }
        tree.is_end = true;
    }

    /// Whether `value` has a field at any of the paths.
    pub(super) fn matches(&self, value: &Value) -> bool {
        match value {
            _ if self.is_end => true,
            Value::Array(items) => items.iter().any(|item| self.matches(item)),
            Value::Object(fields) if !fields.is_empty() => {
                self.children.iter().any(|(step, child)| match step {
                    PathStep::Field(name) => {
                        fields.get(map_key(name)).is_some_and(|field| child.matches(field))
                    }
                    PathStep::AnyKey => fields.values().any(|field| child.matches(field)),
                })
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn path_tree_matches_through_lists_and_maps() {
        let mut tree = PathTree::default();
        for path in ["a.b", "a.c.*.d"] {
            tree.insert(path.split('.').map(|step| match step {
                "*" => PathStep::AnyKey,
                name => PathStep::Field(name.to_owned()),
            }));
        }
        let cases = [
            (json!({"a": [{}, {"b": null}]}), true),
            (json!({"a": {"c": {"x": {}, "y": [{"d": []}]}}}), true),
            (json!({"a": {"c": {"d": 1}}, "b": 1}), false),
        ];
        for (value, expected) in cases {
            assert_eq!(tree.matches(&value), expected, "{value}");
        }
    }
}
