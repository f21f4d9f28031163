//! Rules of custom resources (`x-kubernetes-validations`).
//!
//! [`compile`] says what is wrong with the rules of a schema, and what they may cost; [`Rules::validate`] is a function from an object, and
//! what it replaces, to complaints in upstream's words. Rules within `allOf` are those of the schema around it; deeper ones there are not looked at.

mod check;
mod compile;
mod cost;
mod path;
mod rule;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use kube_api_cel::{Environment, Type};
use kube_api_schema::field::FieldError;
use serde_json::Value;

pub(crate) use compile::compile;

use rule::Rule;

/// The compiled rules of one schema.
#[derive(Debug)]
pub(crate) struct Rules(Node);

/// A part of a schema that has rules, or in which there are some.
#[derive(Debug)]
struct Node {
    /// `object`, `array` and so on.
    kind: String,
    rules: Vec<Rule>,
    scope: Option<Variables>,
    items: Option<Box<Node>>,
    /// The fields by which old and new elements belong together; `None`: they do not.
    keys: Option<Vec<String>>,
    properties: BTreeMap<String, Node>,
    additional: Option<Box<Node>>,
}

/// What rules speak of: `self`, and `oldSelf` that is there or that may be absent.
#[derive(Debug)]
struct Variables {
    of: Type,
    plain: Environment,
    optional: Environment,
}

impl Rules {
    /// Which rules an object breaks. `old` is what it replaces, for rules about changes. What was broken before and has not changed is only
    /// warned of.
    pub(crate) fn validate(&self, new: &Value, old: Option<&Value>) -> Vec<FieldError> {
        check::check(&self.0, new, old)
    }
}
