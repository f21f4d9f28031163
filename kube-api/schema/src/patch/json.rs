//! JSON patch, RFC 6902.

use json_patch::PatchOperation;
use serde_json::Value;

use super::PatchError;
use super::lenient::{expects_nothing, strict};
use crate::budget::{self, Cost};
use crate::nesting::{MAX_DEPTH, value_depth};

/// The most operations one patch may have.
pub const MAX_OPERATIONS: usize = 10_000;

/// What copies may add up to, and how large the result may be, in bytes: as much as a request may have by default.
const MAX_BYTES: usize = 3 * 1024 * 1024;

/// How many elements of arrays the operations may push aside together, and bytes of values that they move.
const MAX_MOVED: usize = 50_000_000;

/// Applies a list of operations; on error the target is left as it was.
///
/// # Errors
/// [`PatchError::Malformed`] when it is not a list of operations, [`PatchError::TooMany`] above [`MAX_OPERATIONS`],
/// [`PatchError::Unprocessable`] when an operation fails, when copies or the result are larger than 3 MiB,
/// [`PatchError::TooDeep`] when an operation puts a value deeper than 120 levels.
pub fn json_patch(target: &mut Value, patch: &[u8]) -> Result<(), PatchError> {
    let operations: Vec<Value> = crate::decode::plain(patch)
        .and_then(|patch| match patch {
            Value::Array(operations) => Ok(operations),
            Value::Null => Ok(Vec::new()),
            other => serde_json::from_value(other),
        })
        .map_err(|e| PatchError::Malformed(format!("error decoding patch: {e}")))?;
    if operations.len() > MAX_OPERATIONS {
        return Err(PatchError::TooMany { max: MAX_OPERATIONS, got: operations.len() });
    }
    let (mut result, mut work) = (target.clone(), Work::default());
    for operation in operations {
        let operation: &PatchOperation = &serde_json::from_value(strict(&result, operation))
            .map_err(|e| PatchError::Malformed(format!("error decoding patch: {e}")))?;
        work.add(&result, operation)?;
        if expects_nothing(&result, operation) {
            continue;
        }
        // What fails halfway is thrown away as a whole.
        json_patch::patch_unsafe(&mut result, std::slice::from_ref(operation))
            .map_err(|e| failed(operation, &e))?;
    }
    let size = size(&result);
    if size > MAX_BYTES {
        return Err(refused(format_args!("the result has {size} bytes, more than {MAX_BYTES}")));
    }
    *target = result;
    Ok(())
}

fn refused(why: impl std::fmt::Display) -> PatchError {
    PatchError::Unprocessable(format!("Unable to complete the patch: {why}"))
}

/// What the operations so far have cost.
#[derive(Debug, Default)]
struct Work {
    copied: usize,
    moved: usize,
}

impl Work {
    /// Looks at the next operation before it is done. How deep a value comes to lie is not a question for the end: one that is far too deep
    /// takes the whole stack when it is dropped.
    fn add(&mut self, document: &Value, operation: &PatchOperation) -> Result<(), PatchError> {
        let placed = placed(document, operation).ok_or(PatchError::TooDeep)?;
        match operation {
            PatchOperation::Copy(copy) => {
                self.copied += placed;
                let cost = document.pointer(copy.from.as_str()).map(Cost::of).unwrap_or_default();
                if self.copied <= MAX_BYTES && !budget::spend(cost) {
                    return Err(refused(budget::Exceeded));
                }
            }
            PatchOperation::Move(_) => self.moved += placed,
            _ => {}
        }
        self.moved += moves(document, operation);
        if self.copied > MAX_BYTES {
            let copied = self.copied;
            return Err(refused(format_args!("it copies {copied} bytes, more than {MAX_BYTES}")));
        }
        if self.moved > MAX_MOVED {
            return Err(refused("it moves too much in long lists or large objects"));
        }
        Ok(())
    }
}

/// The bytes of the value that an operation puts into its place; `None` when they would lie too deep there.
fn placed(document: &Value, operation: &PatchOperation) -> Option<usize> {
    let value = match operation {
        PatchOperation::Add(add) => Some(&add.value),
        PatchOperation::Replace(replace) => Some(&replace.value),
        PatchOperation::Copy(copy) => document.pointer(copy.from.as_str()),
        PatchOperation::Move(from) => document.pointer(from.from.as_str()),
        _ => None,
    };
    let depth = operation.path().as_str().matches('/').count();
    value.map_or(Some(0), |value| (depth + value_depth(value) <= MAX_DEPTH).then(|| size(value)))
}

/// The elements that make room for one that comes, or close the gap of one that goes.
fn moves(document: &Value, operation: &PatchOperation) -> usize {
    let behind = |path: &str| {
        let (parent, index) = path.rsplit_once('/')?;
        // `-` is behind the last element.
        document.pointer(parent)?.as_array()?.len().checked_sub(index.parse().ok()?)
    };
    let behind = |path: &str| behind(path).unwrap_or_default();
    match operation {
        PatchOperation::Move(operation) => behind(operation.from.as_str()) + behind(operation.path.as_str()),
        PatchOperation::Add(_) | PatchOperation::Remove(_) | PatchOperation::Copy(_) => {
            behind(operation.path().as_str())
        }
        _ => 0,
    }
}

/// About how many bytes a value takes as JSON.
fn size(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.iter().fold(2, |sum, item| sum + 1 + size(item)),
        Value::Object(map) => map.iter().fold(2, |sum, (key, value)| sum + key.len() + 4 + size(value)),
        Value::String(text) => text.len() + 2,
        Value::Number(_) => 8,
        Value::Bool(_) | Value::Null => 4,
    }
}

fn failed(operation: &PatchOperation, error: &json_patch::PatchError) -> PatchError {
    let path = operation.path();
    PatchError::Unprocessable(match operation {
        PatchOperation::Test(_) => format!("testing value {path} failed: test failed"),
        PatchOperation::Remove(_) => {
            format!("remove operation does not apply: doc is missing path: {path}: missing value")
        }
        PatchOperation::Replace(_) => {
            format!("replace operation does not apply: doc is missing path: {path}: missing value")
        }
        PatchOperation::Add(_) => {
            format!("add operation does not apply: doc is missing path: \"{path}\": missing value")
        }
        _ => error.to_string(),
    })
}
