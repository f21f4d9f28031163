//! Defaults as data: patterns of paths and the values that belong there.
//!
//! The table is `defaults.txt` of the level and of those below: paragraphs that begin with their kinds, each as `GROUP/KIND`, or with `PodSpec`
//! for what is relative to a pod's or template's `spec`. Then comes one rule per line, `path = JSON`. A path is relative to the object and made of:
//! - `name`: go into the field; without it the rule does not apply,
//! - `name!`: go into the field, making it an object when it is not there,
//! - `name[]`: each element of the list,
//! - `(field=value)`: go on only where the field has this value, or, without a value, where it has none,
//! - the last name: filled when missing, null or empty. With `~=` also when it is zero.
//!
//! `{a,b}.rest` stands for the rule with each of the names.

mod parse;
#[cfg(test)]
mod tests;

use kube_api_schema::Level;
use kube_api_schema::budget::{Cost, spend};
use kube_api_schema::pointer::key;
use serde_json::{Map, Value};

use parse::{expand, rule};

#[derive(Debug, Clone, PartialEq)]
enum Step {
    Into(String),
    Make(String),
    Each(String),
    Where(String, String),
}

#[derive(Debug, Clone)]
struct Fill {
    field: String,
    value: Value,
    zero_is_unset: bool,
}

/// Rules as a tree, so that a way which many begin with is gone once: a pod has over a hundred, most of them for what it does not have.
#[derive(Debug, Clone)]
enum Rule {
    Fill(Fill),
    Below(Step, Defaults),
}

/// Rules that fill in what was left out.
#[derive(Debug, Clone)]
pub(super) struct Defaults(Vec<Rule>);

impl Defaults {
    pub(super) const NONE: Self = Self(Vec::new());

    /// Those that the table has under a name.
    pub(super) fn of(level: Level, name: &str) -> Self {
        let paragraphs = level.defaults().filter_map(|paragraph| paragraph.split_once('\n'));
        let own = paragraphs.filter(|(names, _)| names.split(' ').any(|named| named == name));
        Self::parse(own.flat_map(|(_, rules)| rules.lines()))
    }

    /// Reads rules; lines that are none are skipped, which the tests notice.
    fn parse<'l>(lines: impl Iterator<Item = &'l str>) -> Self {
        let mut all = Self::NONE;
        let rules = lines.flat_map(expand).filter_map(|line| rule(&line));
        rules.for_each(|(steps, fill)| all.add(&steps, fill));
        all
    }

    /// Adds a rule after the others; it moves up past those that are about other fields only.
    fn add(&mut self, steps: &[Step], fill: Fill) {
        let Some((step, rest)) = steps.split_first() else { return self.0.push(Rule::Fill(fill)) };
        let is_apart = |rule: &Rule| rule.field().zip(step.field()).is_some_and(|(one, other)| one != other);
        match self.0.iter_mut().rfind(|rule| !is_apart(rule)) {
            // A condition is looked at anew for each rule.
            Some(Rule::Below(known, below)) if known == step && step.field().is_some() => {
                below.add(rest, fill)
            }
            _ => {
                let mut below = Self::NONE;
                below.add(rest, fill);
                self.0.push(Rule::Below(step.clone(), below));
            }
        }
    }

    /// Applies every rule, in order.
    pub(super) fn apply(&self, object: &mut Value) {
        if let Value::Object(map) = object {
            self.0.iter().for_each(|rule| rule.apply(map));
        }
    }
}

impl Step {
    /// The only field that it has to do with.
    fn field(&self) -> Option<&str> {
        match self {
            Self::Into(name) | Self::Make(name) | Self::Each(name) => Some(name),
            Self::Where(..) => None,
        }
    }
}

impl Rule {
    fn field(&self) -> Option<&str> {
        match self {
            Self::Fill(fill) => Some(&fill.field),
            Self::Below(step, _) => step.field(),
        }
    }

    fn apply(&self, map: &mut Map<String, Value>) {
        match self {
            Self::Fill(rule) => fill(rule, map),
            Self::Below(Step::Into(name), below) => {
                map.get_mut(key(name)).into_iter().for_each(|next| below.apply(next))
            }
            Self::Below(Step::Make(name), below) => {
                if !map.contains_key(name) && !spend(Cost::key(map.len(), name.len())) {
                    return;
                }
                let next = map.entry(name.as_str()).or_insert(Value::Null);
                if next.is_null() {
                    *next = Value::Object(Map::new());
                }
                below.apply(next);
            }
            Self::Below(Step::Each(name), below) => {
                map.get_mut(key(name))
                    .and_then(Value::as_array_mut)
                    .into_iter()
                    .flatten()
                    .for_each(|item| below.apply(item));
            }
            Self::Below(Step::Where(field, value), below) => {
                if map.get(key(field)).and_then(Value::as_str).unwrap_or_default() == value.as_str() {
                    below.0.iter().for_each(|rule| rule.apply(map));
                }
            }
        }
    }
}

fn fill(rule: &Fill, map: &mut Map<String, Value>) {
    let unset = match map.get(key(&rule.field)) {
        None | Some(Value::Null) => true,
        Some(Value::String(text)) => text.is_empty(),
        Some(Value::Number(n)) => rule.zero_is_unset && n.as_i64() == Some(0),
        _ => false,
    };
    if unset && spend(Cost::field(map, &rule.field, &rule.value)) {
        map.insert(rule.field.clone(), rule.value.clone());
    }
}
