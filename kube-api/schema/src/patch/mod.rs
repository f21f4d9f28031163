//! JSON patch, JSON merge patch and strategic merge patch.
//!
//! Each function modifies a value in memory. The caller is responsible for decoding, defaulting and
//! validating the result.

mod json;
mod lenient;
mod merge;
mod strategic;

#[cfg(test)]
mod tests;

pub use json::{MAX_OPERATIONS, json_patch};
pub use merge::merge_patch;
pub use strategic::strategic_merge;

/// An error from applying a patch.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PatchError {
    /// The patch is not valid for its patch type: 400 BadRequest.
    #[error("{0}")]
    Malformed(String),
    /// Too many operations: 413 RequestEntityTooLarge.
    #[error("The allowed maximum operations in a JSON patch is {max}, got {got}")]
    TooMany {
        /// The maximum number of operations.
        max: usize,
        /// The number of operations in the patch.
        got: usize,
    },
    /// The patch does not apply to the object (a failed `test`, or a missing path): 422 Invalid.
    #[error("{0}")]
    Unprocessable(String),
    /// An operation nests a value too deeply: 400 BadRequest.
    #[error("Unable to complete the patch: it nests values deeper than {} levels", crate::nesting::MAX_DEPTH)]
    TooDeep,
}
