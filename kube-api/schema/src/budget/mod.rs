//! Limits the memory that one processing step of a request, such as decoding or defaulting, may allocate for
//! JSON values and validation errors.
//!
//! The body size is a poor bound: `{}` is 2 bytes, but takes 700 with its defaults and may cause three
//! errors. Code that amplifies its input therefore spends from a budget and stops when that is exhausted. The
//! whole step then fails.
//!
//! Memory budgets are thread-local, so the code that runs under one is synchronous. A parameter would be
//! clearer, but would have to pass through `Strategy`, whose methods are public and infallible.

mod cost;
pub mod errors;

use std::cell::Cell;
use std::mem::DropGuard;
use std::thread::LocalKey;

use kube_shared_base::memory_limit;

pub use cost::MemoryCost;

/// The default maximum size of a request body, in bytes.
const DEFAULT_MAX_BODY_BYTES: usize = 3 << 20;
/// The memory allowed per byte of request body. A body full of `{"name":"v12345"}` needs 39.
const MEMORY_PER_BYTE: usize = 56;
/// The bytes of decoded keys and strings allowed per byte of request body, to cover base64 encoding and the
/// expansion of YAML aliases.
const TEXT_PER_BYTE: usize = 2;
/// One step may take a sixteenth of the machine's memory, because a write holds several copies of its object.
const MACHINE_DIVISOR: u64 = 16;
/// The memory allowed on the smallest machine, which fits the largest CRDs in use.
const MIN_MEMORY_BYTES: u64 = 32 << 20;

/// The error when decoding or processing an object exceeds its memory budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the object has too many values, or grows too large with its defaults")]
pub struct MemoryBudgetExceeded;

/// The remaining memory budget of the current thread.
#[derive(Debug, Clone, Copy)]
enum RemainingMemoryBudget {
    /// The thread is not running under a memory budget.
    Unlimited,
    Limited(MemoryCost),
    Exhausted,
}

type ThreadLocalBudget = LocalKey<Cell<RemainingMemoryBudget>>;

thread_local!(static VALUE_BUDGET: Cell<RemainingMemoryBudget> = const { Cell::new(RemainingMemoryBudget::Unlimited) });

/// Runs `step` with the memory budget for decoding a body of `length` bytes.
pub fn with_decode_budget<T>(length: usize, step: impl FnOnce() -> T) -> Result<T, MemoryBudgetExceeded> {
    let length = length.max(DEFAULT_MAX_BODY_BYTES);
    let memory = allowed_memory(length, memory_limit());
    let text = length.saturating_mul(TEXT_PER_BYTE);
    let budget = RemainingMemoryBudget::Limited(MemoryCost { memory, text });

    let (result, within_budget) = run_with_budget(&VALUE_BUDGET, budget, step);
    if within_budget { Ok(result) } else { Err(MemoryBudgetExceeded) }
}

fn allowed_memory(length: usize, machine_bytes: u64) -> usize {
    let share = (machine_bytes / MACHINE_DIVISOR).max(MIN_MEMORY_BYTES);
    length.saturating_mul(MEMORY_PER_BYTE).min(usize::try_from(share).unwrap_or(usize::MAX))
}

/// Runs a step that grows an object, with the default memory budget. On error the object is incomplete and
/// must be dropped.
pub fn with_default_budget<T>(step: impl FnOnce() -> T) -> Result<T, MemoryBudgetExceeded> {
    with_decode_budget(DEFAULT_MAX_BODY_BYTES, step)
}

/// Runs `step` under the enclosing budget, or under a new default budget if there is none.
///
/// Exhausting an enclosing budget fails the enclosing step. Without one, as when a stored object is defaulted on
/// a read, the budget only bounds the memory: `step` stops early, and the caller keeps what it has done.
pub fn with_current_or_default_budget(step: impl FnOnce()) {
    match VALUE_BUDGET.get() {
        RemainingMemoryBudget::Unlimited => _ = with_default_budget(step),
        RemainingMemoryBudget::Limited(_) | RemainingMemoryBudget::Exhausted => step(),
    }
}

/// Charges `cost` to the current budget before values are allocated. Returns false if the budget is
/// exhausted, in which case the caller must not allocate them.
#[must_use]
pub fn spend(cost: MemoryCost) -> bool {
    try_spend_from(&VALUE_BUDGET, cost)
}

fn try_spend_from(key: &'static ThreadLocalBudget, cost: MemoryCost) -> bool {
    match key.get() {
        RemainingMemoryBudget::Unlimited => true,
        RemainingMemoryBudget::Exhausted => false,
        RemainingMemoryBudget::Limited(left) => {
            let left = left.checked_sub(cost);
            key.set(left.map_or(RemainingMemoryBudget::Exhausted, RemainingMemoryBudget::Limited));
            left.is_some()
        }
    }
}

/// Runs `step` with the given budget, and returns its result and whether it stayed within the budget.
fn run_with_budget<T>(
    key: &'static ThreadLocalBudget,
    budget: RemainingMemoryBudget,
    step: impl FnOnce() -> T,
) -> (T, bool) {
    // A guard restores the previous budget, so that a panic does not leave the thread with an exhausted one.
    let _restore = DropGuard::new(key.replace(budget), |previous| key.set(previous));

    let result = step();
    let within_budget = !matches!(key.get(), RemainingMemoryBudget::Exhausted);
    (result, within_budget)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_budget_applies_only_inside_its_closure() {
        let large = MemoryCost::string(DEFAULT_MAX_BODY_BYTES);
        assert_eq!(with_default_budget(|| spend(large)), Ok(true));
        assert_eq!(with_default_budget(|| while spend(large) {}), Err(MemoryBudgetExceeded));
        assert_eq!(
            with_default_budget(|| with_current_or_default_budget(|| while spend(large) {})),
            Err(MemoryBudgetExceeded)
        );
        assert_eq!(
            with_default_budget(|| with_default_budget(|| while spend(large) {})),
            Ok(Err(MemoryBudgetExceeded))
        );
        assert!((0..100).all(|_| spend(large)));
    }

    #[test]
    fn memory_budget_shrinks_on_small_machines() {
        for (machine_mib, allowed_mib) in [(128, 32), (512, 32), (1024, 64), (4096, 168)] {
            assert_eq!(allowed_memory(DEFAULT_MAX_BODY_BYTES, machine_mib << 20), allowed_mib << 20);
        }
    }
}
