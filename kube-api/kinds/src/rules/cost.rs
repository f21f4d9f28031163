//! Limits the estimated cost of CEL rules, so that a CRD is rejected if its objects would be too expensive to
//! validate.

use kube_api_schema::field::FieldError;
use serde_json::Value;

/// The estimated cost limits for one expression (over all values in a request) and for a whole schema.
const EXPRESSION_COST_LIMIT: u64 = 10_000_000;
const SCHEMA_COST_LIMIT: u64 = 100_000_000;
/// The number of most expensive rules that are reported when a schema exceeds its limit.
const MAX_REPORTED_RULES: usize = 4;

/// The total estimated cost of a schema's rules.
#[derive(Debug, Default)]
pub(super) struct TotalCelRuleCost {
    sum: u64,
    /// The cost and field path of each rule that uses at least 1% of the schema's limit.
    expensive_rules: Vec<(u64, String)>,
}

/// Returns the maximum number of children of one value of this schema, or `None` if unbounded.
pub(super) fn max_children(schema: &Value) -> Option<u64> {
    let most = |key: &str| schema.get(key).and_then(Value::as_u64);
    match schema.get("type").and_then(Value::as_str) {
        Some("array") => most("maxItems"),
        Some("object") if schema.get("additionalProperties").is_some_and(Value::is_object) => {
            most("maxProperties")
        }
        _ => Some(1),
    }
}

fn over_budget_message(what: &str, cost: u64, limit: u64) -> String {
    #[expect(clippy::cast_precision_loss, reason = "it is shown with one digit behind the point")]
    let factor = cost as f64 / limit as f64;
    let factor = match factor {
        100.000_1.. => "more than 100x".to_owned(),
        ..1.5 => format!("{factor:.6}x"),
        _ => format!("{factor:.1}x"),
    };
    let advice = "try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared";
    format!("{what} exceeds budget by factor of {factor} ({advice})")
}

impl TotalCelRuleCost {
    /// Adds an expression's cost, and returns an error if that cost alone exceeds the per-expression limit.
    pub(super) fn add(&mut self, what: &str, path: String, cost: u64) -> Option<FieldError> {
        self.sum = self.sum.saturating_add(cost);
        let error = (cost > EXPRESSION_COST_LIMIT)
            .then(|| FieldError::forbidden(&path, over_budget_message(what, cost, EXPRESSION_COST_LIMIT)));
        if cost >= SCHEMA_COST_LIMIT / 100 {
            self.expensive_rules.push((cost, path));
        }
        error
    }

    /// Returns errors if the total cost exceeds the schema's limit.
    pub(super) fn into_errors(mut self, path: &str) -> Vec<FieldError> {
        if self.sum <= SCHEMA_COST_LIMIT {
            return Vec::new();
        }
        self.expensive_rules.sort_by_key(|(cost, _)| std::cmp::Reverse(*cost));
        let part =
            "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
        let named = self
            .expensive_rules
            .into_iter()
            .take(MAX_REPORTED_RULES)
            .map(|(_, path)| FieldError::forbidden(path, part));
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        let all = FieldError::forbidden(path, over_budget_message(what, self.sum, SCHEMA_COST_LIMIT));
        named.chain([all]).collect()
    }
}
