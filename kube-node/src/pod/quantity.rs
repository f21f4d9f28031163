//! Converts resource quantities to and from numbers.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube_api_values::quantity::Quantity as Amount;

const NANO: i128 = 1_000_000_000;

fn parse_nanos(text: &str) -> Option<i128> {
    kube_api_values::quantity::parse_nanos(text.trim())
}

fn div_round_up(value: i128, unit: i128) -> i64 {
    let mut quotient = value.div_euclid(unit);
    if value.rem_euclid(unit) != 0 {
        quotient += 1;
    }
    i64::try_from(quotient).unwrap_or(if quotient < 0 { i64::MIN } else { i64::MAX })
}

/// Parses a quantity into whole units, rounded up. Returns `None` if it is invalid.
pub(crate) fn parse(quantity: &Quantity) -> Option<i64> {
    parse_nanos(&quantity.0).map(|v| div_round_up(v, NANO))
}

/// Returns a quantity in whole units, rounded up, or 0 if it is invalid.
pub(crate) fn value(quantity: &Quantity) -> i64 {
    parse(quantity).unwrap_or(0)
}

/// Returns a quantity in milli-units, rounded up, or 0 if it is invalid.
pub(crate) fn millis(quantity: &Quantity) -> i64 {
    parse_nanos(&quantity.0).map_or(0, |v| div_round_up(v, NANO / 1000))
}

/// Returns a quantity in units of `divisor`, rounded up, as the downward API reports it. A divisor that is
/// invalid or not positive counts as 1.
pub(crate) fn divided(quantity: &Quantity, divisor: &Quantity) -> String {
    let unit = parse_nanos(&divisor.0).filter(|d| *d > 0).unwrap_or(NANO);
    div_round_up(parse_nanos(&quantity.0).unwrap_or(0), unit).to_string()
}

/// Formats bytes as a quantity, using the largest binary suffix that leaves no fraction.
pub(crate) fn from_bytes(bytes: i64) -> Quantity {
    Quantity(Amount::from(bytes).with_binary_format().to_string())
}

/// Formats milli-units as a quantity.
pub(crate) fn from_millis(millis: i64) -> Quantity {
    Quantity(Amount::from_millis(millis).to_string())
}

/// Formats an amount as the API server stores it. A binary amount that gets no suffix is read back as decimal,
/// and may then get one.
pub(crate) fn canonical(amount: Amount) -> Quantity {
    Quantity(amount.to_string().parse().unwrap_or(amount).to_string())
}

/// Subtracts `part` from `total`. Returns `None` if either is invalid.
pub(crate) fn subtract(total: &Quantity, part: &Quantity) -> Option<Quantity> {
    let total: Amount = total.0.parse().ok()?;
    Some(canonical(total.with_nanos(total.nanos().saturating_sub(parse_nanos(&part.0)?))))
}
