//! The store's size limit.

/// The minimum quota. The default objects alone take about a megabyte.
const MIN_BYTES: u64 = 4 << 20;
const EXPECTED: &str = "expected a size of at least 4Mi, such as 512Mi or 16Gi";

/// Parses `--store-quota`.
pub fn parse(text: &str) -> Result<u64, &'static str> {
    let bytes = text
        .parse::<kube_api_values::quantity::Quantity>()
        .ok()
        .and_then(|size| u64::try_from(size.value()).ok());
    bytes.filter(|bytes| check(*bytes).is_ok()).ok_or(EXPECTED)
}

pub(super) fn check(bytes: u64) -> Result<(), String> {
    if bytes >= MIN_BYTES { Ok(()) } else { Err(EXPECTED.into()) }
}
