//! Limits the estimated cost of CEL rules, so that a CRD is rejected if its objects would be too expensive to
//! validate.

use std::cmp::Reverse;

use kube_api_schema::field::FieldError;
use serde_json::Value;

/// The estimated cost limit for one expression, over all values in a request.
const EXPRESSION_COST_LIMIT: u64 = 10_000_000;
/// The estimated cost limit for all rules of a schema.
const SCHEMA_COST_LIMIT: u64 = 100_000_000;
/// The cost from which a rule may be reported when its schema exceeds the limit.
const EXPENSIVE_RULE_COST: u64 = SCHEMA_COST_LIMIT / 100;
/// The number of most expensive rules that are reported when a schema exceeds its limit.
const MAX_REPORTED_RULES: usize = 4;

/// The total estimated cost of a schema's rules.
#[derive(Debug, Default)]
pub(super) struct TotalCelRuleCost {
    sum: u64,
    expensive_rules: Vec<ExpensiveRule>,
}

#[derive(Debug)]
struct ExpensiveRule {
    cost: u64,
    path: String,
}

impl TotalCelRuleCost {
    /// Adds an expression's cost, and returns an error if that cost alone exceeds the per-expression limit.
    pub(super) fn add(&mut self, description: &str, path: String, cost: u64) -> Option<FieldError> {
        self.sum = self.sum.saturating_add(cost);
        if cost >= EXPENSIVE_RULE_COST {
            self.expensive_rules.push(ExpensiveRule { cost, path: path.clone() });
        }

        if cost <= EXPRESSION_COST_LIMIT {
            return None;
        }
        Some(FieldError::forbidden(path, over_budget_message(description, cost, EXPRESSION_COST_LIMIT)))
    }

    /// Returns errors if the total cost exceeds the schema's limit.
    pub(super) fn into_errors(mut self, path: &str) -> Vec<FieldError> {
        if self.sum <= SCHEMA_COST_LIMIT {
            return Vec::new();
        }

        let mut errors = Vec::new();
        self.expensive_rules.sort_by_key(|rule| Reverse(rule.cost));
        for rule in self.expensive_rules.into_iter().take(MAX_REPORTED_RULES) {
            let detail =
                "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
            errors.push(FieldError::forbidden(rule.path, detail));
        }

        let description = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        errors
            .push(FieldError::forbidden(path, over_budget_message(description, self.sum, SCHEMA_COST_LIMIT)));
        errors
    }
}

/// Returns the maximum number of children of one value of this schema, or `None` if unbounded.
pub(super) fn max_children(schema: &Value) -> Option<u64> {
    match schema["type"].as_str() {
        Some("array") => schema["maxItems"].as_u64(),
        Some("object") if schema["additionalProperties"].is_object() => schema["maxProperties"].as_u64(),
        _ => Some(1),
    }
}

fn over_budget_message(description: &str, cost: u64, limit: u64) -> String {
    /// From this factor on, which is just above 100, the message gives no exact number.
    const MIN_CAPPED_FACTOR: f64 = 100.000_1;
    /// Smaller factors get more decimals, because they could otherwise be rounded to 1.0.
    const MIN_ROUNDED_FACTOR: f64 = 1.5;

    #[expect(clippy::cast_precision_loss, reason = "the factor is rounded for display")]
    let factor = cost as f64 / limit as f64;
    let factor = if factor >= MIN_CAPPED_FACTOR {
        "more than 100x".to_owned()
    } else if factor >= MIN_ROUNDED_FACTOR {
        format!("{factor:.1}x")
    } else {
        format!("{factor:.6}x")
    };

    let advice = "try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, \
                  maps, and strings are declared";
    format!("{description} exceeds budget by factor of {factor} ({advice})")
}
