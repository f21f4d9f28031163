//! Table-driven defaulting: path patterns with their default values.
//!
//! The table is the `defaults.txt` of the Kubernetes version and of all earlier versions. Each paragraph
//! starts with its kinds, as `GROUP/KIND`, or with `PodSpec` for rules relative to the `spec` of a pod or pod
//! template. One rule per line follows, as `path = JSON`. A path is relative to the object and consists of:
//! - `name`: descends into the field; the rule does not apply if the field is absent,
//! - `name!`: descends into the field, creating an empty object if it is absent,
//! - `name[]`: descends into each item of the list,
//! - `(field=value)`: continues only if the field has this value; `(field=)` only if it is unset,
//! - the last name: the field that is defaulted if it is missing or null, and with `~=` also if it is `0` or `""`.
//!   The schema has already dropped the empty strings that Go omits. One that remains in a pointer field was set
//!   by the client, and is left to validation.
//!
//! `{a,b}.rest` expands to one rule for each name.

mod parse;
#[cfg(test)]
mod tests;

use kube_api_schema::Level;
use kube_api_schema::budget::{MemoryCost, spend};
use kube_api_schema::pointer::map_key;
use serde_json::{Map, Value};

use parse::{expand_braces, parse_rule};

#[derive(Debug, Clone, PartialEq)]
enum DefaultingPathStep {
    Descend(String),
    DescendOrCreate(String),
    EachItem(String),
    IfEquals { field: String, value: String },
}

#[derive(Debug, Clone)]
struct FieldDefault {
    field: String,
    value: Value,
    zero_is_unset: bool,
}

/// A node in the tree of defaulting rules. The tree traverses a shared path prefix only once: a pod has over
/// a hundred rules, mostly for absent fields.
#[derive(Debug, Clone)]
enum DefaultingRule {
    Set(FieldDefault),
    Nested(DefaultingPathStep, DefaultingRules),
}

/// An ordered list of defaulting rules.
#[derive(Debug, Clone)]
pub(super) struct DefaultingRules(Vec<DefaultingRule>);

impl DefaultingRules {
    pub(super) const NONE: Self = Self(Vec::new());

    /// Loads the rules for `name`, which is `GROUP/KIND` or `PodSpec`, from the table.
    pub(super) fn from_table(level: Level, name: &str) -> Self {
        let paragraphs =
            kube_api_schema::defaulting_rules(level).filter_map(|paragraph| paragraph.split_once('\n'));
        let matching = paragraphs.filter(|(names, _)| names.split(' ').any(|named| named == name));
        Self::parse(matching.flat_map(|(_, rules)| rules.lines()))
    }

    /// Parses rules. Malformed lines are skipped; a test checks that the table has none.
    fn parse<'l>(lines: impl Iterator<Item = &'l str>) -> Self {
        let mut all = Self::NONE;
        for line in lines.flat_map(expand_braces) {
            if let Ok((steps, default)) = parse_rule(&line) {
                all.add(&steps, default);
            }
        }
        all
    }

    /// Appends a defaulting rule. It is merged into an earlier rule with the same path prefix only if all
    /// rules in between affect other fields.
    fn add(&mut self, steps: &[DefaultingPathStep], default: FieldDefault) {
        let Some((step, rest)) = steps.split_first() else {
            self.0.push(DefaultingRule::Set(default));
            return;
        };

        match self.0.iter_mut().rfind(|rule| rule.may_affect(step)) {
            // `(field=value)` steps are not merged, because each defaulting rule must evaluate its condition anew.
            Some(DefaultingRule::Nested(existing, nested)) if existing == step && step.field().is_some() => {
                nested.add(rest, default)
            }
            _ => {
                let mut nested = Self::NONE;
                nested.add(rest, default);
                self.0.push(DefaultingRule::Nested(step.clone(), nested));
            }
        }
    }

    /// Applies every rule, in order.
    pub(super) fn apply(&self, object: &mut Value) {
        if let Value::Object(map) = object {
            self.apply_to_map(map);
        }
    }

    fn apply_to_map(&self, map: &mut Map<String, Value>) {
        for rule in &self.0 {
            rule.apply(map);
        }
    }
}

impl DefaultingPathStep {
    /// Returns the only field that this step accesses; `None` for a condition.
    fn field(&self) -> Option<&str> {
        match self {
            Self::Descend(name) | Self::DescendOrCreate(name) | Self::EachItem(name) => Some(name),
            Self::IfEquals { .. } => None,
        }
    }
}

impl DefaultingRule {
    fn field(&self) -> Option<&str> {
        match self {
            Self::Set(default) => Some(&default.field),
            Self::Nested(step, _) => step.field(),
        }
    }

    /// Whether this rule and `step` may access the same field, so that their order matters.
    fn may_affect(&self, step: &DefaultingPathStep) -> bool {
        match (self.field(), step.field()) {
            (Some(field), Some(other)) => field == other,
            // The rules under a condition can access any field.
            _ => true,
        }
    }

    fn apply(&self, map: &mut Map<String, Value>) {
        match self {
            Self::Set(rule) => set_if_unset(rule, map),
            Self::Nested(DefaultingPathStep::Descend(name), nested) => {
                if let Some(next) = map.get_mut(map_key(name)) {
                    nested.apply(next);
                }
            }
            Self::Nested(DefaultingPathStep::DescendOrCreate(name), nested) => {
                if !map.contains_key(name) && !spend(MemoryCost::key(map.len(), name.len())) {
                    return;
                }
                let next = map.entry(name.as_str()).or_insert(Value::Null);
                if next.is_null() {
                    *next = Value::Object(Map::new());
                }
                nested.apply(next);
            }
            Self::Nested(DefaultingPathStep::EachItem(name), nested) => {
                if let Some(Value::Array(items)) = map.get_mut(map_key(name)) {
                    for item in items {
                        nested.apply(item);
                    }
                }
            }
            Self::Nested(DefaultingPathStep::IfEquals { field, value }, nested) => {
                if map.get(map_key(field)).and_then(Value::as_str).unwrap_or_default() == value.as_str() {
                    nested.apply_to_map(map);
                }
            }
        }
    }
}

fn set_if_unset(rule: &FieldDefault, map: &mut Map<String, Value>) {
    let unset = match map.get(map_key(&rule.field)) {
        None | Some(Value::Null) => true,
        Some(Value::String(text)) => rule.zero_is_unset && text.is_empty(),
        Some(Value::Number(n)) => rule.zero_is_unset && n.as_i64() == Some(0),
        _ => false,
    };
    if unset && spend(MemoryCost::field(map, &rule.field, &rule.value)) {
        map.insert(rule.field.clone(), rule.value.clone());
    }
}
