//! The cost formulas that the estimator and the interpreter share.

/// The cost of reading one character.
pub(crate) const TRAVERSAL: f64 = 0.1;

/// Returns the cost of matching a regular expression, from the sizes of the text and the pattern.
pub(crate) fn regex(text: u64, pattern: u64) -> u64 {
    traversal(text.saturating_add(1)).saturating_mul(scale(pattern, 0.25))
}

pub(crate) fn traversal(size: u64) -> u64 {
    scale(size, TRAVERSAL)
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the conversion saturates")]
pub(crate) fn scale(size: u64, factor: f64) -> u64 {
    (to_float(size) * factor).ceil() as u64
}

#[expect(clippy::cast_precision_loss, reason = "upstream rounds in the same way")]
pub(crate) fn to_float(value: u64) -> f64 {
    value as f64
}
