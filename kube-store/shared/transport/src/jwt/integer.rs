//! Unsigned big-endian integers.

/// Strips the leading zero bytes that DER may add to an integer.
pub(crate) fn strip_leading_zeros(number: &[u8]) -> &[u8] {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    &number[zeros..]
}

/// Pads an integer with leading zeros to `size` bytes. Returns `None` if it is longer.
pub(crate) fn left_pad(number: &[u8], size: usize) -> Option<Vec<u8>> {
    let mut padded = vec![0; size.checked_sub(number.len())?];
    padded.extend(number);
    Some(padded)
}
