//! JSON patch, RFC 6902.

use json_patch::PatchOperation;
use serde_json::Value;

use super::PatchError;
use super::lenient::{normalize_operation, passes_test};
use crate::budget::{self, MemoryCost};
use crate::nesting::{MAX_DEPTH, value_depth};

/// The maximum number of operations in one JSON patch.
pub const MAX_OPERATIONS: usize = 10_000;

/// The limit in bytes on the total size of `copy` operations and on the patched object. Equals the default
/// request body limit.
const MAX_BYTES: usize = 3 * 1024 * 1024;

/// The limit on the total work of one patch: array elements shifted plus bytes moved.
const MAX_MOVED: usize = 50_000_000;

/// Applies a JSON patch. On error, `target` is left unchanged.
///
/// # Errors
/// Returns [`PatchError::Malformed`] if the patch is not a list of operations, [`PatchError::TooMany`] above
/// [`MAX_OPERATIONS`], [`PatchError::Unprocessable`] if an operation fails or the copies or the result exceed
/// 3 MiB, and [`PatchError::TooDeep`] if an operation nests a value deeper than 120 levels.
pub fn json_patch(target: &mut Value, patch: &[u8]) -> Result<(), PatchError> {
    let operations = decode_operations(patch).map_err(decoding_error)?;
    if operations.len() > MAX_OPERATIONS {
        return Err(PatchError::TooMany { max: MAX_OPERATIONS, got: operations.len() });
    }

    let mut result = target.clone();
    let mut cost = JsonPatchCost::default();
    for operation in operations {
        // The standard form of an operation depends on what the earlier ones made of the document.
        let operation = normalize_operation(&result, operation);
        let operation: PatchOperation = serde_json::from_value(operation).map_err(decoding_error)?;
        cost.charge(&result, &operation)?;
        apply_operation(&mut result, &operation)?;
    }

    let size = estimated_size(&result);
    if size > MAX_BYTES {
        return Err(unprocessable(format_args!("the result has {size} bytes, more than {MAX_BYTES}")));
    }
    *target = result;
    Ok(())
}

fn decode_operations(patch: &[u8]) -> serde_json::Result<Vec<Value>> {
    match crate::json_reader::decode_embedded_json(patch)? {
        Value::Array(operations) => Ok(operations),
        Value::Null => Ok(Vec::new()),
        // This fails, with serde's description of the wrong type.
        other => serde_json::from_value(other),
    }
}

fn apply_operation(document: &mut Value, operation: &PatchOperation) -> Result<(), PatchError> {
    match operation {
        PatchOperation::Test(test) if passes_test(document, test) => Ok(()),
        PatchOperation::Test(test) => {
            Err(PatchError::Unprocessable(format!("testing value {} failed: test failed", test.path)))
        }
        PatchOperation::Move(operation) if operation.from.is_root() => {
            Err(unprocessable("the whole document cannot be moved"))
        }
        // No rollback is needed: on failure, the working copy is discarded.
        _ => json_patch::patch_unsafe(document, std::slice::from_ref(operation))
            .map_err(|error| operation_error(operation, &error)),
    }
}

fn decoding_error(error: serde_json::Error) -> PatchError {
    PatchError::Malformed(format!("error decoding patch: {error}"))
}

fn unprocessable(reason: impl std::fmt::Display) -> PatchError {
    PatchError::Unprocessable(format!("Unable to complete the patch: {reason}"))
}

/// The accumulated cost of a JSON patch's operations.
#[derive(Debug, Default)]
struct JsonPatchCost {
    copied: usize,
    moved: usize,
}

impl JsonPatchCost {
    /// Checks an operation against the limits before it is applied. Depth cannot be checked only at the end,
    /// because dropping a very deep value overflows the stack.
    fn charge(&mut self, document: &Value, operation: &PatchOperation) -> Result<(), PatchError> {
        let inserted = inserted_value(document, operation);
        if let Some(value) = inserted {
            let path_depth = operation.path().as_str().matches('/').count();
            if path_depth + value_depth(value) > MAX_DEPTH {
                return Err(PatchError::TooDeep);
            }
        }

        // The values of `add` and `replace` were charged when the patch was decoded.
        match operation {
            PatchOperation::Copy(_) => self.charge_copy(inserted)?,
            PatchOperation::Move(_) => self.moved += inserted.map_or(0, estimated_size),
            _ => {}
        }

        self.moved += shifted_elements(document, operation);
        if self.moved > MAX_MOVED {
            return Err(unprocessable("it moves too much in long lists or large objects"));
        }
        Ok(())
    }

    /// Charges a copy to the patch's limit and to the request's memory budget. A missing source costs
    /// nothing, because the operation fails when it is applied.
    fn charge_copy(&mut self, source: Option<&Value>) -> Result<(), PatchError> {
        self.copied += source.map_or(0, estimated_size);
        if self.copied > MAX_BYTES {
            let copied = self.copied;
            return Err(unprocessable(format_args!("it copies {copied} bytes, more than {MAX_BYTES}")));
        }

        if !budget::spend(source.map(MemoryCost::of).unwrap_or_default()) {
            return Err(unprocessable(budget::MemoryBudgetExceeded));
        }
        Ok(())
    }
}

/// Returns the value that an operation inserts into the document, if any.
fn inserted_value<'v>(document: &'v Value, operation: &'v PatchOperation) -> Option<&'v Value> {
    match operation {
        PatchOperation::Add(operation) => Some(&operation.value),
        PatchOperation::Replace(operation) => Some(&operation.value),
        PatchOperation::Copy(operation) => document.pointer(operation.from.as_str()),
        PatchOperation::Move(operation) => document.pointer(operation.from.as_str()),
        PatchOperation::Remove(_) | PatchOperation::Test(_) => None,
    }
}

/// Returns the number of array elements that an operation shifts by inserting or removing.
fn shifted_elements(document: &Value, operation: &PatchOperation) -> usize {
    match operation {
        PatchOperation::Move(operation) => {
            elements_from(document, operation.from.as_str())
                + elements_from(document, operation.path.as_str())
        }
        PatchOperation::Add(_) | PatchOperation::Remove(_) | PatchOperation::Copy(_) => {
            elements_from(document, operation.path().as_str())
        }
        _ => 0,
    }
}

/// Returns the number of array elements from `path` to the end of its array, or 0 if it is not in an array.
fn elements_from(document: &Value, path: &str) -> usize {
    let Some((parent, index)) = path.rsplit_once('/') else { return 0 };
    let Some(Value::Array(items)) = document.pointer(parent) else { return 0 };
    // The index `-` means the end of the array, so nothing shifts.
    let Ok(index) = index.parse::<usize>() else { return 0 };
    items.len().saturating_sub(index)
}

/// Estimates the size of a value as JSON, in bytes.
fn estimated_size(value: &Value) -> usize {
    /// The brackets, braces or quotes around a value.
    const DELIMITERS: usize = "[]".len();
    const ITEM_PUNCTUATION: usize = ",".len();
    const FIELD_PUNCTUATION: usize = r#""":,"#.len();
    /// A flat estimate, which saves formatting each number.
    const NUMBER: usize = 8;

    match value {
        Value::Array(items) => {
            let sizes = items.iter().map(|item| ITEM_PUNCTUATION + estimated_size(item));
            DELIMITERS + sizes.sum::<usize>()
        }
        Value::Object(map) => {
            let sizes = map.iter().map(|(key, value)| key.len() + FIELD_PUNCTUATION + estimated_size(value));
            DELIMITERS + sizes.sum::<usize>()
        }
        Value::String(text) => DELIMITERS + text.len(),
        Value::Number(_) => NUMBER,
        Value::Bool(_) | Value::Null => "null".len(),
    }
}

fn operation_error(operation: &PatchOperation, error: &json_patch::PatchError) -> PatchError {
    let path = operation.path();
    PatchError::Unprocessable(match operation {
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
