//! Limits the objects that one reconcile creates from a template. A plan holds a copy for each.

use serde::Serialize;

/// The JSON of all objects that one plan creates. It allows the full burst of 500 for a template of 2 KiB.
const MAX_BURST_BYTES: usize = 1 << 20;

/// Returns how many of `wanted` copies of `template` one reconcile may create: at least one, if any is wanted. The
/// new objects requeue their owner, which then creates the next ones.
pub(crate) fn burst_size(wanted: usize, template: &impl Serialize) -> usize {
    if wanted <= 1 {
        return wanted;
    }
    let bytes = serde_json::to_vec(template).map_or(1, |json| json.len());
    (MAX_BURST_BYTES / bytes).clamp(1, wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_shrinks_with_the_size_of_the_template() {
        for (wanted, bytes, expected) in [(0, 9, 0), (500, 2000, 500), (500, 100_000, 10), (500, 3 << 20, 1)]
        {
            assert_eq!(burst_size(wanted, &"x".repeat(bytes)), expected, "{wanted} of {bytes} bytes");
        }
    }
}
