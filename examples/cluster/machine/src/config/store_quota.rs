//! Validates the store's size limit. The errors are validation messages for the user.

use kube_api_values::quantity::Quantity;

/// The minimum quota. The default objects alone take about a megabyte.
const MIN_BYTES: u64 = 4 << 20;
const EXPECTED: &str = "expected a size of at least 4Mi, such as 512Mi or 16Gi";

/// Parses `--store-quota`.
pub fn parse(text: &str) -> Result<u64, &'static str> {
    let size: Quantity = text.parse().map_err(|_| EXPECTED)?;
    let bytes = u64::try_from(size.value()).map_err(|_| EXPECTED)?;
    check(bytes)?;
    Ok(bytes)
}

pub(super) fn check(bytes: u64) -> Result<(), &'static str> {
    if bytes >= MIN_BYTES { Ok(()) } else { Err(EXPECTED) }
}
