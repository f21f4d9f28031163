//! What rules may cost, so that no definition is accepted whose objects could not be checked.

use kube_api_schema::field::FieldError;
use serde_json::Value;

/// What one expression may cost for all values that a request can have, and those of a schema together.
const MAX_RULE: u64 = 10_000_000;
const MAX_SCHEMA: u64 = 100_000_000;
/// How many of the dearest rules are named.
const MAX_NAMED: usize = 4;

/// The sum of a schema.
#[derive(Debug, Default)]
pub(super) struct Total {
    sum: u64,
    /// Cost and place of rules that matter.
    dear: Vec<(u64, String)>,
}

/// How often the children of a schema's values can occur for each of them; `None`: any number of times.
pub(super) fn factor(schema: &Value) -> Option<u64> {
    let most = |key: &str| schema.get(key).and_then(Value::as_u64);
    match schema.get("type").and_then(Value::as_str) {
        Some("array") => most("maxItems"),
        Some("object") if schema.get("additionalProperties").is_some_and(Value::is_object) => {
            most("maxProperties")
        }
        _ => Some(1),
    }
}

fn exceeds(what: &str, cost: u64, limit: u64) -> String {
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

impl Total {
    /// Adds an expression, and refuses it if it is too dear by itself.
    pub(super) fn add(&mut self, what: &str, path: String, cost: u64) -> Option<FieldError> {
        self.sum = self.sum.saturating_add(cost);
        let refused = (cost > MAX_RULE).then(|| FieldError::forbidden(&path, exceeds(what, cost, MAX_RULE)));
        if cost >= MAX_SCHEMA / 100 {
            self.dear.push((cost, path));
        }
        refused
    }

    /// What is wrong with all of them together.
    pub(super) fn complaints(mut self, path: &str) -> Vec<FieldError> {
        if self.sum <= MAX_SCHEMA {
            return Vec::new();
        }
        self.dear.sort_by_key(|(cost, _)| std::cmp::Reverse(*cost));
        let part =
            "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
        let named = self.dear.into_iter().take(MAX_NAMED).map(|(_, path)| FieldError::forbidden(path, part));
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        let all = FieldError::forbidden(path, exceeds(what, self.sum, MAX_SCHEMA));
        named.chain([all]).collect()
    }
}
