//! Compiles the CEL validation rules of a CRD schema.

use std::collections::BTreeMap;

use kube_api_cel::Type;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{list, text};
use serde_json::Value;

use super::cost::{TotalCelRuleCost, max_children};
use super::rule::CelValidationRule;
use super::{CelRuleEnvironments, CelRuleNode, CelValidationRules, RuleOrigin};

const VALIDATIONS_KEY: &str = "x-kubernetes-validations";
/// Schemas nested deeper than this are ignored.
const MAX_DEPTH: usize = 64;

/// Compiles the rules of the `openAPIV3Schema` at `path`. Returns the rules (`None` if there are none to
/// evaluate) and the compilation errors.
pub(crate) fn compile(
    schema: &Value,
    path: &str,
    origin: RuleOrigin,
) -> (Option<CelValidationRules>, Vec<FieldError>) {
    let mut compiler = CelRuleCompiler { origin, errors: Vec::new(), total: TotalCelRuleCost::default() };
    let location = SchemaLocation {
        path: path.to_owned(),
        max_cardinality: Some(1),
        uncorrelatable_list: None,
        depth: 0,
    };
    let node = compiler.compile_node(schema, &location);

    let mut errors = compiler.errors;
    errors.extend(compiler.total.into_errors(path));
    (node.map(CelValidationRules), errors)
}

struct CelRuleCompiler {
    origin: RuleOrigin,
    errors: Vec<FieldError>,
    total: TotalCelRuleCost,
}

/// The position of a subschema within the CRD schema.
struct SchemaLocation {
    path: String,
    /// The maximum number of times that a value of this schema can occur, or `None` if unbounded.
    max_cardinality: Option<u64>,
    /// The path of the enclosing list whose old and new items cannot be correlated, if any.
    uncorrelatable_list: Option<String>,
    depth: usize,
}

impl SchemaLocation {
    /// Returns the location at `path` of a subschema of `parent`, which is the schema at this location.
    fn child(&self, parent: &Value, path: String) -> Self {
        let max_cardinality = match (self.max_cardinality, max_children(parent)) {
            (Some(parents), Some(children)) => Some(parents.saturating_mul(children)),
            _ => None,
        };
        Self {
            path,
            max_cardinality,
            uncorrelatable_list: self.uncorrelatable_list.clone(),
            depth: self.depth + 1,
        }
    }
}

impl CelRuleCompiler {
    /// Compiles the rules at and below a schema. Returns `None` if there are none, so that validation skips
    /// that part of an object.
    fn compile_node(&mut self, schema: &Value, location: &SchemaLocation) -> Option<CelRuleNode> {
        if location.depth > MAX_DEPTH {
            return None;
        }

        let path = &location.path;
        let (scope, rules) = self.compile_rules(schema, location);
        let list_map_keys = list_map_keys(schema);

        let mut items = None;
        if let Some(item_schema @ Value::Object(_)) = schema.get("items") {
            let mut item_location = location.child(schema, format!("{path}.items"));
            if list_map_keys.is_none() {
                item_location.uncorrelatable_list = Some(path.clone());
            }
            items = self.compile_node(item_schema, &item_location).map(Box::new);
        }

        let mut additional = None;
        if let Some(value_schema @ Value::Object(_)) = schema.get("additionalProperties") {
            let value_location = location.child(schema, format!("{path}.additionalProperties"));
            additional = self.compile_node(value_schema, &value_location).map(Box::new);
        }

        let mut properties = BTreeMap::new();
        if let Some(Value::Object(declared)) = schema.get("properties") {
            for (name, property) in declared {
                let property_location = location.child(schema, format!("{path}.properties[{name}]"));
                if let Some(node) = self.compile_node(property, &property_location) {
                    properties.insert(name.clone(), node);
                }
            }
        }

        if rules.is_empty() && items.is_none() && additional.is_none() && properties.is_empty() {
            return None;
        }
        let schema_type = text(schema, "/type").to_owned();
        Some(CelRuleNode { schema_type, rules, scope, items, list_map_keys, properties, additional })
    }

    /// Compiles the rules declared directly on a schema, and returns them with their environments.
    fn compile_rules(
        &mut self,
        schema: &Value,
        location: &SchemaLocation,
    ) -> (Option<CelRuleEnvironments>, Vec<CelValidationRule>) {
        let path = &location.path;
        let mut declared = declared_rules(schema, path);
        for (index, subschema) in list(schema, "/allOf").iter().enumerate() {
            declared.extend(declared_rules(subschema, &format!("{path}.allOf[{index}]")));
        }
        if declared.is_empty() {
            return (None, Vec::new());
        }

        let is_resource = location.depth == 0 || schema["x-kubernetes-embedded-resource"] == true;
        let Some(self_type) = Type::of_schema(schema, is_resource) else {
            let detail = "internal error: failed to retrieve type information for x-kubernetes-validations";
            self.errors.push(FieldError::forbidden(format!("{path}.{VALIDATIONS_KEY}"), detail));
            return (None, Vec::new());
        };
        let environments = CelRuleEnvironments::new(self_type, self.origin);
        let max_cardinality =
            location.max_cardinality.unwrap_or_else(|| Type::max_cardinality(schema, is_resource));

        let mut rules = Vec::new();
        for (rule_path, rule) in declared {
            match CelValidationRule::new(rule, schema, &environments, &rule_path) {
                Ok(rule) => {
                    // A stored rule may have been accepted under a lower estimate, and must keep working.
                    if self.origin == RuleOrigin::New {
                        self.check_cost(&rule, &rule_path, max_cardinality);
                    }
                    self.check_correlation(&rule, &rule_path, location);
                    rules.push(rule);
                }
                Err(errors) => self.errors.extend(errors),
            }
        }
        (Some(environments), rules)
    }

    fn check_cost(&mut self, rule: &CelValidationRule, path: &str, max_cardinality: u64) {
        let cost = rule.program.estimated_max_cost().saturating_mul(max_cardinality);
        self.add_cost("estimated rule cost", format!("{path}.rule"), cost);

        if let Some(message) = &rule.message_program {
            let cost = message.estimated_max_cost();
            self.add_cost("estimated messageExpression cost", format!("{path}.messageExpression"), cost);
        }
    }

    fn add_cost(&mut self, description: &str, path: String, cost: u64) {
        if let Some(error) = self.total.add(description, path, cost) {
            self.errors.push(error);
        }
    }

    fn check_correlation(&mut self, rule: &CelValidationRule, path: &str, location: &SchemaLocation) {
        if rule.is_transition
            && let Some(uncorrelatable_list) = &location.uncorrelatable_list
        {
            let detail = format!(
                "oldSelf cannot be used on the uncorrelatable portion of the schema within {uncorrelatable_list}"
            );
            self.errors.push(FieldError::invalid(format!("{path}.rule"), rule.expression.as_str(), detail));
        }
    }
}

/// Returns the entries of a schema's `x-kubernetes-validations`, each with its field path.
fn declared_rules<'s>(schema: &'s Value, path: &str) -> Vec<(String, &'s Value)> {
    let Some(Value::Array(rules)) = schema.get(VALIDATIONS_KEY) else { return Vec::new() };
    rules
        .iter()
        .enumerate()
        .map(|(index, rule)| (format!("{path}.{VALIDATIONS_KEY}[{index}]"), rule))
        .collect()
}

/// Returns the keys of a `map` list, or `None` for any other schema.
fn list_map_keys(schema: &Value) -> Option<Vec<String>> {
    if text(schema, "/x-kubernetes-list-type") != "map" {
        return None;
    }
    let keys = list(schema, "/x-kubernetes-list-map-keys");
    Some(keys.iter().filter_map(Value::as_str).map(str::to_owned).collect())
}
