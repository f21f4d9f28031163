//! Parses and matches label and field selectors, with upstream's error messages.

mod field;
mod label;
mod lexer;

#[cfg(test)]
mod tests;

pub use field::{FieldRequirement, FieldSelector};
pub use label::{LabelRequirement, LabelSelector, Operator};

/// An error from parsing a selector. Its message is returned to the client in a 400 BadRequest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SelectorError(pub(crate) String);

/// Whether a label or field value, or its absence, satisfies a selector requirement. An unknown operator
/// never matches.
///
/// ```
/// use kube_api_values::selector::meets;
/// assert!(meets("NotIn", &["a"], None) && meets("Gt", &["9"], Some("10")));
/// assert!(!meets("In", &["a"], None) && !meets("Lt", &["9"], Some("x")));
/// ```
pub fn meets(operator: &str, values: &[impl AsRef<str>], value: Option<&str>) -> bool {
    let is_listed = || values.iter().any(|listed| Some(listed.as_ref()) == value);
    let order = || match values {
        [bound] => Some(value?.parse::<i64>().ok()?.cmp(&bound.as_ref().parse().ok()?)),
        _ => None,
    };
    match operator {
        "In" => is_listed(),
        "NotIn" => !is_listed(),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => order().is_some_and(|order| order.is_gt()),
        "Lt" => order().is_some_and(|order| order.is_lt()),
        _ => false,
    }
}
