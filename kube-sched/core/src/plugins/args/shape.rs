//! The `shape` argument: a piecewise linear function from utilization to score.

use std::fmt::Display;

use serde::Deserialize;

use crate::field_error::FieldErrors;

/// One point of a utilization-to-score function.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct UtilizationShapePoint {
    /// The utilization, as a percentage of capacity.
    #[serde(default)]
    pub(in crate::plugins) utilization: i64,
    /// The score, from 0 to 10.
    #[serde(default)]
    pub(in crate::plugins) score: i64,
}

/// Checks that the points of the `shape` argument are non-empty, sorted by utilization and within range.
pub(in crate::plugins) fn check_shape(
    path: impl Display,
    shape: &[UtilizationShapePoint],
    errors: &mut FieldErrors,
) {
    if shape.is_empty() {
        errors.required(path, "at least one point must be specified");
        return;
    }

    // Only the first point that is out of order is reported.
    if let Some(index) =
        (1..shape.len()).find(|&index| shape[index - 1].utilization >= shape[index].utilization)
    {
        let field = format!("{path}[{index}].utilization");
        errors.invalid(field, shape[index].utilization, "values must be sorted in increasing order");
    }

    for (index, point) in shape.iter().enumerate() {
        if !(0..=100).contains(&point.utilization) {
            errors.invalid(
                format_args!("{path}[{index}].utilization"),
                point.utilization,
                "not in valid range [0, 100]",
            );
        }
        if !(0..=10).contains(&point.score) {
            errors.invalid(format_args!("{path}[{index}].score"), point.score, "not in valid range [0, 10]");
        }
    }
}
