//! Converts counts and lists to the fields of API objects.
//!
//! The API server omits most zero values when it stores an object. A controller has to omit them too, or the status
//! that it computes would never equal the stored one, and every reconcile would write it again.

/// Converts a count to the `i32` of an API field, saturating.
pub(crate) fn saturating_i32(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

/// Returns the value of an optional count, which is absent unless it is positive.
pub(crate) fn omit_zero(count: i32) -> Option<i32> {
    if count > 0 { Some(count) } else { None }
}

/// Returns the value of an optional list, which is absent if it is empty.
pub(crate) fn omit_empty<T>(items: Vec<T>) -> Option<Vec<T>> {
    if items.is_empty() { None } else { Some(items) }
}
