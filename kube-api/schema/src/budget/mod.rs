//! How much memory one step of a request may take for values and for errors.
//!
//! The size of a body says little about that: `{}` is 2 bytes, an object with its defaults 700, and each may be wrong in three ways.
//! Whatever multiplies its input spends from a budget, and stops when that is gone; the step is then refused as a whole.
//!
//! The budgets are the thread's, and the steps synchronous. A parameter would be plainer, but would have to pass through
//! `Strategy`, whose methods are public and cannot fail.

mod cost;
pub mod errors;

use std::cell::Cell;
use std::thread::LocalKey;

pub use cost::Cost;

/// The largest body by default.
const BODY: usize = 3 << 20;
/// Memory for each byte of it. A body full of `{"name":"v12345"}` needs 39.
const MEMORY_PER_BYTE: usize = 56;
/// Text for each byte of it: base64 in place of bytes, and what YAML's aliases repeat.
const TEXT_PER_BYTE: usize = 2;

/// A step needed more than its budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the object has too many values, or grows too large with its defaults")]
pub struct Exceeded;

/// What a thread has left.
#[derive(Debug, Clone, Copy)]
enum Left {
    /// No step is under way.
    Unlimited,
    Some(Cost),
    Nothing,
}

type Account = LocalKey<Cell<Left>>;

thread_local!(static VALUES: Cell<Left> = const { Cell::new(Left::Unlimited) });

/// Runs a step that decodes a body of `length` bytes.
pub fn decoding<T>(length: usize, step: impl FnOnce() -> T) -> Result<T, Exceeded> {
    let length = length.max(BODY);
    let (memory, text) = (length.saturating_mul(MEMORY_PER_BYTE), length.saturating_mul(TEXT_PER_BYTE));
    match run(&VALUES, Left::Some(Cost { memory, text }), step) {
        (done, true) => Ok(done),
        (_, false) => Err(Exceeded),
    }
}

/// Runs a step that adds to an object. After an error the object is half done, and must be dropped.
pub fn growing<T>(step: impl FnOnce() -> T) -> Result<T, Exceeded> {
    decoding(BODY, step)
}

/// Runs a step within the budget of the one around it, or else within one of its own.
pub fn at_most(step: impl FnOnce()) {
    match VALUES.get() {
        Left::Unlimited => _ = growing(step),
        _ => step(),
    }
}

/// Takes from the step's budget before values are made; `false`: do not make them.
#[must_use]
pub fn spend(cost: Cost) -> bool {
    take(&VALUES, cost)
}

fn take(account: &'static Account, cost: Cost) -> bool {
    match account.get() {
        Left::Unlimited => true,
        Left::Nothing => false,
        Left::Some(left) => {
            let left = left.checked_sub(cost);
            account.set(left.map_or(Left::Nothing, Left::Some));
            left.is_some()
        }
    }
}

/// The outcome of a step, and whether it has kept to its budget.
fn run<T>(account: &'static Account, budget: Left, step: impl FnOnce() -> T) -> (T, bool) {
    /// Also after a panic the thread must not keep an empty budget.
    struct Restore(&'static Account, Left);
    impl Drop for Restore {
        fn drop(&mut self) {
            self.0.set(self.1);
        }
    }
    let _restore = Restore(account, account.replace(budget));
    (step(), !matches!(account.get(), Left::Nothing))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_ends_with_its_step() {
        let large = Cost::string(BODY);
        assert_eq!(growing(|| spend(large)), Ok(true));
        assert_eq!(growing(|| while spend(large) {}), Err(Exceeded));
        assert_eq!(growing(|| at_most(|| while spend(large) {})), Err(Exceeded));
        assert_eq!(growing(|| growing(|| while spend(large) {})), Ok(Err(Exceeded)));
        assert!((0..100).all(|_| spend(large)));
    }
}
