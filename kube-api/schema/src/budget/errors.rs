//! The budget of validation errors.

use std::cell::Cell;

use serde_json::Value;

use super::{BODY, Cost, Left, MEMORY_PER_BYTE, run, take};
use crate::field::{FieldError, FieldErrorKind};

/// What all errors of one validation may take. An update compares several lists, whose errors may show the whole `spec`, and drops
/// those that it had before.
const BUDGET: Cost = Cost { memory: BODY * MEMORY_PER_BYTE, text: 8 * BODY };
/// What is counted for an error however short it is, so that there are fewer than 100,000.
const LEAST: usize = 256;
/// An answer has no more errors than this, and no more of their text than this beside the first.
const MAX_SHOWN: usize = 1000;
const MAX_SHOWN_BYTES: usize = 1 << 20;
/// The longest path that a warning shows.
const MAX_PATH: usize = 1024;

thread_local!(static ERRORS: Cell<Left> = const { Cell::new(Left::Unlimited) });

/// Runs a validation. One that exceeds the budget always fails, whatever is left of its errors: it may have missed some.
pub fn validating(step: impl FnOnce() -> Vec<FieldError>) -> Vec<FieldError> {
    let (mut errors, is_whole) = run(&ERRORS, Left::Some(BUDGET), step);
    if !is_whole {
        errors.retain(|error| !error.path.is_empty());
    }
    let mut bytes = 0;
    let fits = |error: &&FieldError| {
        bytes += cost(error).text;
        bytes <= MAX_SHOWN_BYTES
    };
    let shown = 1 + errors.iter().take(MAX_SHOWN).skip(1).take_while(fits).count();
    if !is_whole || errors.len() > shown {
        errors.truncate(shown);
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

/// Runs checks that limit their errors themselves, and drop many: those of alternatives that were not taken.
pub fn exempt<T>(step: impl FnOnce() -> T) -> T {
    run(&ERRORS, Left::Unlimited, step).0
}

/// The error, or an empty one in its place once the budget is spent.
pub fn charged(error: FieldError) -> FieldError {
    if matches!(ERRORS.get(), Left::Unlimited) || take(&ERRORS, cost(&error)) {
        return error;
    }
    FieldError { kind: error.kind, path: String::new(), value: None, detail: String::new() }
}

/// Whether further errors are not worth making.
pub fn is_spent() -> bool {
    matches!(ERRORS.get(), Left::Nothing)
}

/// About how many bytes an error takes.
pub fn size(error: &FieldError) -> usize {
    cost(error).memory
}

fn cost(error: &FieldError) -> Cost {
    let value = Cost::of(error.value.as_ref().unwrap_or(&Value::Null));
    value + Cost::string((error.path.len() + error.detail.len()).max(LEAST))
}

/// The start of a path, whose keys a client may have made as long as the body.
pub fn shortened(path: &str) -> &str {
    path.get(..path.floor_char_boundary(MAX_PATH)).unwrap_or_default()
}
