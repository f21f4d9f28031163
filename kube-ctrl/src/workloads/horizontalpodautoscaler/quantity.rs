//! Converts quantities to and from the milli-units in which the HPA computes.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube_api_values::quantity::{Quantity as Amount, parse_nanos};

/// The kind of suffix with which a quantity is formatted.
#[derive(Clone, Copy, Debug)]
pub(super) enum Suffixes {
    /// Powers of 1000, such as `k` and `M`.
    Decimal,
    /// Powers of 1024, such as `Ki` and `Mi`.
    Binary,
}

/// Parses a quantity into milli-units, rounded up. Returns `None` if it is invalid or out of range.
pub(super) fn parse_milli(quantity: &Quantity) -> Option<i64> {
    const NANOS_PER_MILLI: i128 = 1_000_000;

    let nanos = parse_nanos(quantity.0.trim())?;
    // Rounding the negated value down rounds the value itself up, whatever its sign.
    let milli = -(-nanos).div_euclid(NANOS_PER_MILLI);
    i64::try_from(milli).ok()
}

/// Formats milli-units as a canonical quantity.
pub(super) fn format_milli(value: i64, suffixes: Suffixes) -> Quantity {
    let amount = match suffixes {
        Suffixes::Decimal => Amount::from_millis(value),
        Suffixes::Binary => Amount::from_millis(value).with_binary_format(),
    };
    Quantity(amount.to_string())
}
