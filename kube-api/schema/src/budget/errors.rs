//! Limits the number and size of validation errors.

use std::cell::Cell;

use serde_json::Value;

use super::{
    DEFAULT_MAX_BODY_BYTES, MEMORY_PER_BYTE, MemoryCost, RemainingMemoryBudget, run_with_budget,
    try_spend_from,
};
use crate::field::{FieldError, FieldErrorKind};

/// The memory budget for all errors of one validation. It is generous because an update compares several
/// error lists, whose errors may contain the whole `spec`, before dropping the pre-existing errors.
const BUDGET: MemoryCost =
    MemoryCost { memory: DEFAULT_MAX_BODY_BYTES * MEMORY_PER_BYTE, text: 8 * DEFAULT_MAX_BODY_BYTES };
/// The minimum bytes charged per error, which keeps the number of errors below 100,000.
const MIN_ERROR_BYTES: usize = 256;
/// Limits on the errors in a response: their number, and their text size excluding the first error.
const MAX_REPORTED_ERRORS: usize = 1000;
const MAX_REPORTED_BYTES: usize = 1 << 20;
/// The maximum length of a field path in a warning, in bytes.
const MAX_PATH: usize = 1024;

thread_local!(static ERROR_BUDGET: Cell<RemainingMemoryBudget> = const { Cell::new(RemainingMemoryBudget::Unlimited) });

/// Runs a validation under the memory budget for validation errors. Exceeding the budget always fails the
/// validation, even if no errors remain, because some may have been missed.
pub fn with_error_budget(step: impl FnOnce() -> Vec<FieldError>) -> Vec<FieldError> {
    let (mut errors, within_budget) =
        run_with_budget(&ERROR_BUDGET, RemainingMemoryBudget::Limited(BUDGET), step);
    if !within_budget {
        errors.retain(|error| !error.path.is_empty());
    }
    let mut bytes = 0;
    let fits = |error: &&FieldError| {
        bytes += cost(error).text;
        bytes <= MAX_REPORTED_BYTES
    };
    let reported = 1 + errors.iter().take(MAX_REPORTED_ERRORS).skip(1).take_while(fits).count();
    if !within_budget || errors.len() > reported {
        errors.truncate(reported);
        let detail = "too many errors, the rest is not shown".to_owned();
        errors.push(FieldError {
            kind: FieldErrorKind::TooMany,
            path: "<nil>".to_owned(),
            value: None,
            detail,
        });
    }
    errors
}

/// Runs checks outside the memory budget for validation errors. Meant for checks that limit their own errors
/// and discard many, such as those of unmatched schema alternatives.
pub fn without_error_budget<T>(step: impl FnOnce() -> T) -> T {
    run_with_budget(&ERROR_BUDGET, RemainingMemoryBudget::Unlimited, step).0
}

/// Charges a validation error to the memory budget and returns the error, or an empty placeholder once the
/// budget is exhausted.
pub fn charge_error(error: FieldError) -> FieldError {
    if matches!(ERROR_BUDGET.get(), RemainingMemoryBudget::Unlimited)
        || try_spend_from(&ERROR_BUDGET, cost(&error))
    {
        return error;
    }
    FieldError { kind: error.kind, path: String::new(), value: None, detail: String::new() }
}

/// Returns whether the memory budget for validation errors is exhausted, so that building more errors is pointless.
pub fn is_exhausted() -> bool {
    matches!(ERROR_BUDGET.get(), RemainingMemoryBudget::Exhausted)
}

/// Returns the estimated memory usage of an error, in bytes.
pub fn size(error: &FieldError) -> usize {
    cost(error).memory
}

fn cost(error: &FieldError) -> MemoryCost {
    let value = MemoryCost::of(error.value.as_ref().unwrap_or(&Value::Null));
    value + MemoryCost::string((error.path.len() + error.detail.len()).max(MIN_ERROR_BYTES))
}

/// Truncates a field path, since a client can make map keys as long as the request body.
pub fn truncate_path(path: &str) -> &str {
    path.get(..path.floor_char_boundary(MAX_PATH)).unwrap_or_default()
}
