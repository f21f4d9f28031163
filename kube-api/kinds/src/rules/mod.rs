//! CEL validation rules of custom resources (`x-kubernetes-validations`).
//!
//! [`compile`] reports errors in a schema's rules and checks their estimated cost. [`CelValidationRules::validate`]
//! evaluates them on an object and its previous version, with upstream's error messages. Rules directly
//! inside `allOf` belong to the enclosing schema, and deeper ones there are ignored.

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

use rule::CelValidationRule;

/// Whether a schema is being written, or has been accepted before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RuleOrigin {
    /// The schema is being written, and its rules are validated as strictly as upstream does.
    New,
    /// The schema is stored. Its rules are compiled leniently, because earlier releases accepted more rules and
    /// estimated lower costs.
    Stored,
}

/// The compiled CEL rules of one schema.
#[derive(Debug)]
pub(crate) struct CelValidationRules(CelRuleNode);

/// A schema node that has CEL rules, or has descendants with rules.
#[derive(Debug)]
struct CelRuleNode {
    /// The schema's `type`, such as `object` or `array`.
    schema_type: String,
    rules: Vec<CelValidationRule>,
    scope: Option<CelRuleEnvironments>,
    items: Option<Box<CelRuleNode>>,
    /// The list map keys that correlate old and new items, or `None` if the items are uncorrelatable.
    list_map_keys: Option<Vec<String>>,
    properties: BTreeMap<String, CelRuleNode>,
    additional: Option<Box<CelRuleNode>>,
}

/// The CEL environments of a rule: `self`, with either a plain or an optional `oldSelf`.
#[derive(Debug)]
struct CelRuleEnvironments {
    origin: RuleOrigin,
    self_type: Type,
    plain: Environment,
    optional: Environment,
}

impl CelValidationRules {
    /// Returns the rule violations of an object. `old` is the previous version, for transition rules. A
    /// violation on an unchanged value is only passed to `warn` (ratcheting).
    pub(crate) fn validate(
        &self,
        new: &Value,
        old: Option<&Value>,
        warn: &dyn Fn(String),
    ) -> Vec<FieldError> {
        check::check(&self.0, new, old, warn)
    }
}
