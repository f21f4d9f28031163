//! Converts quantities to and from the milli-units in which the HPA computes.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

const DECIMAL: [(&str, i32); 9] =
    [("n", -9), ("u", -6), ("m", -3), ("k", 3), ("M", 6), ("G", 9), ("T", 12), ("P", 15), ("E", 18)];
const BINARY: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];

/// Parses a quantity into milli-units, rounded up. Returns `None` if it is invalid.
pub(super) fn parse_milli(quantity: &Quantity) -> Option<i64> {
    let text = quantity.0.trim();
    let end = text.find(|c: char| !matches!(c, '0'..='9' | '.' | '+' | '-')).unwrap_or(text.len());
    let (number, suffix) = text.split_at_checked(end)?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: i128 = format!("{whole}{fraction}").parse().ok()?;
    let places = i32::try_from(fraction.len()).ok()?;
    let (factor, power_of_ten) = parse_suffix(suffix)?;
    let (value, power_of_ten) = (digits.checked_mul(factor)?, power_of_ten - places + 3);
    let power = 10_i128.checked_pow(power_of_ten.unsigned_abs())?;
    let exact = if power_of_ten >= 0 { value.checked_mul(power)? } else { -(-value).div_euclid(power) };
    i64::try_from(exact).ok()
}

/// Parses a suffix into a binary factor and a power of ten.
fn parse_suffix(suffix: &str) -> Option<(i128, i32)> {
    if let Some(at) = BINARY.iter().position(|known| *known == suffix) {
        return Some((1 << (10 * (at + 1)), 0));
    }
    let known = DECIMAL.iter().find(|(known, _)| *known == suffix).map(|(_, power_of_ten)| *power_of_ten);
    let exponent = || suffix.strip_prefix(['e', 'E'])?.parse().ok();
    let power_of_ten = if suffix.is_empty() { Some(0) } else { known.or_else(exponent) };
    power_of_ten.map(|power_of_ten| (1, power_of_ten))
}

/// Formats milli-units as the shortest exact quantity, with binary suffixes if `binary` is set.
pub(super) fn format_milli(value: i64, binary: bool) -> Quantity {
    let whole = value / 1000;
    if value % 1000 != 0 {
        return Quantity(format!("{value}m"));
    }
    let (mut mantissa, mut unit) = (whole, "");
    let (step, units): (i64, Vec<&str>) = if binary && whole.abs() >= 1024 {
        (1024, BINARY.to_vec())
    } else {
        (1000, DECIMAL.iter().filter(|(_, power_of_ten)| *power_of_ten > 0).map(|(unit, _)| *unit).collect())
    };
    for next in units {
        if mantissa == 0 || mantissa % step != 0 {
            break;
        }
        (mantissa, unit) = (mantissa / step, next);
    }
    Quantity(format!("{mantissa}{unit}"))
}
