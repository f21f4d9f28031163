//! The memory budget for validation errors, from which `field` spends.

use std::cell::Cell;

use super::{
    DEFAULT_MAX_BODY_BYTES, MEMORY_PER_BYTE, MemoryCost, RemainingMemoryBudget, run_with_budget,
    try_spend_from,
};

/// The memory budget for all errors of one validation. It is generous because an update compares several
/// error lists, whose errors may contain the whole `spec`, before dropping the pre-existing errors.
const BUDGET: MemoryCost =
    MemoryCost { memory: DEFAULT_MAX_BODY_BYTES * MEMORY_PER_BYTE, text: 8 * DEFAULT_MAX_BODY_BYTES };
/// The maximum length of a field path in a warning, in bytes.
const MAX_PATH: usize = 1024;

thread_local!(static ERROR_BUDGET: Cell<RemainingMemoryBudget> = const { Cell::new(RemainingMemoryBudget::Unlimited) });

/// Runs `step` under the budget, and returns its result and whether it stayed within the budget.
pub(crate) fn run_limited<T>(step: impl FnOnce() -> T) -> (T, bool) {
    run_with_budget(&ERROR_BUDGET, RemainingMemoryBudget::Limited(BUDGET), step)
}

/// Returns whether the budget covers an error. Its cost is computed only if there is a budget.
pub(crate) fn spend(cost: impl FnOnce() -> MemoryCost) -> bool {
    matches!(ERROR_BUDGET.get(), RemainingMemoryBudget::Unlimited) || try_spend_from(&ERROR_BUDGET, cost())
}

/// Runs checks outside the memory budget for validation errors. Meant for checks that limit their own errors
/// and discard many, such as those of unmatched schema alternatives.
pub fn without_error_budget<T>(step: impl FnOnce() -> T) -> T {
    let (result, _) = run_with_budget(&ERROR_BUDGET, RemainingMemoryBudget::Unlimited, step);
    result
}

/// Returns whether the memory budget for validation errors is exhausted, so that building more errors is pointless.
pub fn is_exhausted() -> bool {
    matches!(ERROR_BUDGET.get(), RemainingMemoryBudget::Exhausted)
}

/// Truncates a field path, since a client can make map keys as long as the request body.
pub fn truncate_path(path: &str) -> &str {
    path.get(..path.floor_char_boundary(MAX_PATH)).unwrap_or_default()
}
