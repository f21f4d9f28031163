//! From a schema to its rules.

use std::collections::BTreeMap;

use kube_api_cel::Type;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use serde_json::Value;

use super::cost::{Total, factor};
use super::rule::Rule;
use super::{Node, Rules, Variables};

const KEY: &str = "x-kubernetes-validations";
/// How deep schemas are looked at.
const MAX_DEPTH: usize = 64;

/// Compiles the rules of an `openAPIV3Schema`, and says what is wrong with them, where `path` is that of the schema. `None`: it has none that
/// can be evaluated.
pub(crate) fn compile(schema: &Value, path: &str) -> (Option<Rules>, Vec<FieldError>) {
    let mut walk = Walk { errors: Vec::new(), total: Total::default() };
    let place = Place { path: path.to_owned(), often: Some(1), alone: None, depth: 0 };
    let node = walk.node(schema, true, &place);
    let mut errors = walk.errors;
    errors.extend(walk.total.complaints(path));
    (node.map(Rules), errors)
}

struct Walk {
    errors: Vec<FieldError>,
    total: Total,
}

/// Where a schema is in another.
struct Place {
    path: String,
    /// How often its values can occur; `None`: any number of times.
    often: Option<u64>,
    /// The list around it whose old and new elements do not belong together.
    alone: Option<String>,
    depth: usize,
}

impl Place {
    fn below(&self, schema: &Value, path: String) -> Self {
        let often = self.often.zip(factor(schema)).map(|(often, factor)| often.saturating_mul(factor));
        Self { path, often, alone: self.alone.clone(), depth: self.depth + 1 }
    }
}

impl Walk {
    fn node(&mut self, schema: &Value, resource: bool, place: &Place) -> Option<Node> {
        if place.depth > MAX_DEPTH {
            return None;
        }
        let resource = resource || schema.get("x-kubernetes-embedded-resource").is_some_and(|is| *is == true);
        let (scope, rules) = self.rules(schema, resource, place);
        let keys = (text(schema, "/x-kubernetes-list-type") == "map").then(|| {
            let keys = schema.get("x-kubernetes-list-map-keys").and_then(Value::as_array);
            keys.into_iter().flatten().filter_map(|key| Some(key.as_str()?.to_owned())).collect()
        });
        let path = &place.path;
        let items = schema.get("items").filter(|items| items.is_object()).and_then(|items| {
            let mut below = place.below(schema, format!("{path}.items"));
            if keys.is_none() {
                below.alone = Some(path.clone());
            }
            self.node(items, false, &below)
        });
        let additional = schema.get("additionalProperties").filter(|of| of.is_object());
        let additional = additional.and_then(|of| {
            self.node(of, false, &place.below(schema, format!("{path}.additionalProperties")))
        });
        let mut properties = BTreeMap::new();
        for (name, property) in schema.get("properties").and_then(Value::as_object).into_iter().flatten() {
            let below = place.below(schema, format!("{path}.properties[{name}]"));
            properties.extend(self.node(property, false, &below).map(|node| (name.clone(), node)));
        }
        if rules.is_empty() && items.is_none() && additional.is_none() && properties.is_empty() {
            return None;
        }
        let kind = text(schema, "/type").to_owned();
        let (items, additional) = (items.map(Box::new), additional.map(Box::new));
        Some(Node { kind, rules, scope, items, keys, properties, additional })
    }

    /// The rules that a schema has itself, with their variables.
    fn rules(&mut self, schema: &Value, resource: bool, place: &Place) -> (Option<Variables>, Vec<Rule>) {
        let path = &place.path;
        let own = |schema: &Value, path: &str| -> Vec<(String, Value)> {
            let list = schema.get(KEY).and_then(Value::as_array).into_iter().flatten().enumerate();
            list.map(|(at, rule)| (format!("{path}.{KEY}[{at}]"), rule.clone())).collect()
        };
        let mut all = own(schema, path);
        let within = schema.get("allOf").and_then(Value::as_array).into_iter().flatten().enumerate();
        all.extend(within.flat_map(|(at, schema)| own(schema, &format!("{path}.allOf[{at}]"))));
        if all.is_empty() {
            return (None, Vec::new());
        }
        let Some(of) = Type::of_schema(schema, resource) else {
            let detail = "internal error: failed to retrieve type information for x-kubernetes-validations";
            self.errors.push(FieldError::forbidden(format!("{path}.{KEY}"), detail));
            return (None, Vec::new());
        };
        let variables = Variables::new(of);
        let often = place.often.unwrap_or_else(|| Type::most_in_a_request(schema, resource));
        let mut rules = Vec::new();
        for (at, rule) in all {
            match Rule::new(&rule, schema, &variables, &at) {
                Ok(rule) => {
                    self.weigh(&rule, &at, often, place);
                    rules.push(rule);
                }
                Err(errors) => self.errors.extend(errors),
            }
        }
        (Some(variables), rules)
    }

    fn weigh(&mut self, rule: &Rule, at: &str, often: u64, place: &Place) {
        let cost = rule.program.most_cost().saturating_mul(often);
        self.errors.extend(self.total.add("estimated rule cost", format!("{at}.rule"), cost));
        if let Some(message) = &rule.message_program {
            let path = format!("{at}.messageExpression");
            self.errors.extend(self.total.add("estimated messageExpression cost", path, message.most_cost()));
        }
        if let (true, Some(alone)) = (rule.compares, &place.alone) {
            let detail =
                format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {alone}");
            self.errors.push(FieldError::invalid(format!("{at}.rule"), rule.text.as_str(), detail));
        }
    }
}
