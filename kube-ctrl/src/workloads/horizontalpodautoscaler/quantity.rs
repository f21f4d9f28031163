//! Converts quantities to and from the milli-units in which the HPA computes.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube_api_values::quantity::{Quantity as Amount, parse_nanos};

/// Parses a quantity into milli-units, rounded up. Returns `None` if it is invalid or out of range.
pub(super) fn parse_milli(quantity: &Quantity) -> Option<i64> {
    let nanos = parse_nanos(quantity.0.trim())?;
    i64::try_from(-(-nanos).div_euclid(1_000_000)).ok()
}

/// Formats milli-units as a canonical quantity, with binary suffixes if `binary` is set.
pub(super) fn format_milli(value: i64, binary: bool) -> Quantity {
    let decimal = Amount::from_millis(value);
    let amount = if binary { decimal.with_binary_format() } else { decimal };
    Quantity(amount.to_string())
}
