//! Validation of node affinity in plugin arguments.

use std::fmt::Display;

use k8s_openapi::api::core::v1::{NodeAffinity, NodeSelectorRequirement, NodeSelectorTerm};
use kube_api_values::names;

use crate::field_error::FieldErrors;

const OPERATORS: [&str; 6] = ["In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt"];

/// Reports node selector terms that are invalid.
pub(in crate::plugins) fn check_affinity(
    path: impl Display,
    affinity: &NodeAffinity,
    errors: &mut FieldErrors,
) {
    if let Some(required) = &affinity.required_during_scheduling_ignored_during_execution {
        for (index, term) in required.node_selector_terms.iter().enumerate() {
            let term_path =
                format!("{path}.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[{index}]");
            check_term(&term_path, term, errors);
        }
    }

    // A term without weight is never evaluated.
    let preferred = affinity.preferred_during_scheduling_ignored_during_execution.iter().flatten();
    for (index, term) in preferred.enumerate().filter(|(_, term)| term.weight != 0) {
        let term_path = format!("{path}.preferredDuringSchedulingIgnoredDuringExecution[{index}]");
        check_term(&term_path, &term.preference, errors);
    }
}

fn check_term(path: &str, term: &NodeSelectorTerm, errors: &mut FieldErrors) {
    for (index, requirement) in term.match_expressions.iter().flatten().enumerate() {
        check_match_expression(&format!("{path}.matchExpressions[{index}]"), requirement, errors);
    }
    for (index, requirement) in term.match_fields.iter().flatten().enumerate() {
        check_match_field(&format!("{path}.matchFields[{index}]"), requirement, errors);
    }
}

fn check_match_expression(path: &str, requirement: &NodeSelectorRequirement, errors: &mut FieldErrors) {
    let values = requirement.values.as_deref().unwrap_or_default();
    let operator = requirement.operator.as_str();
    if !OPERATORS.contains(&operator) {
        errors.unsupported(format_args!("{path}.operator"), operator, &OPERATORS);
        return;
    }

    let key_errors = names::label_key(&requirement.key);
    if !key_errors.is_empty() {
        errors.invalid(
            format_args!("{path}.key"),
            format_args!("{:?}", requirement.key),
            key_errors.join("; "),
        );
    }
    if let Some(reason) = value_count_error(operator, values.len()) {
        errors.invalid(format_args!("{path}.values"), json_array(values), reason);
    }
    if let ("Gt" | "Lt", [value]) = (operator, values)
        && value.parse::<i64>().is_err()
    {
        let reason = "for 'Gt', 'Lt' operators, the value must be an integer";
        errors.invalid(format_args!("{path}.values[0]"), format_args!("{value:?}"), reason);
    }
}

/// Returns why an operator does not take this number of values.
fn value_count_error(operator: &str, count: usize) -> Option<&'static str> {
    match operator {
        "In" | "NotIn" if count == 0 => Some("for 'in', 'notin' operators, values set can't be empty"),
        "Exists" | "DoesNotExist" if count > 0 => {
            Some("values set must be empty for exists and does not exist")
        }
        "Gt" | "Lt" if count != 1 => Some("for 'Gt', 'Lt' operators, exactly one value is required"),
        _ => None,
    }
}

fn check_match_field(path: &str, requirement: &NodeSelectorRequirement, errors: &mut FieldErrors) {
    let values = requirement.values.as_deref().unwrap_or_default();
    match requirement.operator.as_str() {
        "In" | "NotIn" if values.len() == 1 => {}
        "In" | "NotIn" => {
            errors.invalid(format_args!("{path}.values"), json_array(values), "must have one element")
        }
        other => errors.unsupported(format_args!("{path}.operator"), other, &["In", "NotIn"]),
    }
}

/// Formats the values as a JSON array.
fn json_array(values: &[String]) -> String {
    let quoted: Vec<_> = values.iter().map(|value| format!("{value:?}")).collect();
    format!("[{}]", quoted.join(","))
}
