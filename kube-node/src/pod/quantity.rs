//! Converts resource quantities to and from numbers.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

const NANO: i128 = 1_000_000_000;

/// Parses a quantity into nano-units (10⁻⁹), truncating finer digits. Returns `None` if the text is not a
/// valid quantity.
fn parse_nanos(text: &str) -> Option<i128> {
    let text = text.trim();
    let split =
        text.find(|c: char| !(c.is_ascii_digit() || matches!(c, '.' | '+' | '-'))).unwrap_or(text.len());
    let (number, suffix) = text.split_at(split);
    let (sign, number) = match number.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, number.strip_prefix('+').unwrap_or(number)),
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let digits: String = format!("{fraction:0<9}").chars().take(9).collect();
    let whole: i128 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    let value = whole.checked_mul(NANO)?.checked_add(digits.parse().ok()?)?;
    scale(value, suffix).map(|v| v * sign)
}

fn scale(value: i128, suffix: &str) -> Option<i128> {
    let binary = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"].iter().position(|s| *s == suffix);
    if let Some(power) = binary {
        return value.checked_mul(1 << (10 * (power + 1)));
    }
    let exponent = match suffix {
        "n" => -9,
        "u" => -6,
        "m" => -3,
        "" => 0,
        "k" => 3,
        "M" => 6,
        "G" => 9,
        "T" => 12,
        "P" => 15,
        "E" => 18,
        other => other.strip_prefix(['e', 'E'])?.parse::<i32>().ok()?,
    };
    let factor = 10i128.checked_pow(exponent.unsigned_abs())?;
    if exponent < 0 { Some(value / factor) } else { value.checked_mul(factor) }
}

fn div_round_up(value: i128, unit: i128) -> i64 {
    let up = value.div_euclid(unit) + i128::from(value.rem_euclid(unit) != 0);
    i64::try_from(up).unwrap_or(if up < 0 { i64::MIN } else { i64::MAX })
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

/// Returns a quantity in units of `divisor`, rounded up, as the downward API reports it.
pub(crate) fn divided(quantity: &Quantity, divisor: &Quantity) -> String {
    let unit = parse_nanos(&divisor.0).filter(|d| *d > 0).unwrap_or(NANO);
    div_round_up(parse_nanos(&quantity.0).unwrap_or(0), unit).to_string()
}

/// Formats bytes as a quantity, using the largest binary suffix that leaves no fraction.
pub(crate) fn from_bytes(bytes: i64) -> Quantity {
    let units = ["Ei", "Pi", "Ti", "Gi", "Mi", "Ki"];
    let sizes = (1..=6).rev().map(|power| 1_i64 << (10 * power));
    let fits = units.into_iter().zip(sizes).find(|(_, size)| bytes != 0 && bytes % size == 0);
    Quantity(fits.map_or_else(|| bytes.to_string(), |(unit, size)| format!("{}{unit}", bytes / size)))
}

/// Formats milli-units as a quantity.
pub(crate) fn from_millis(millis: i64) -> Quantity {
    Quantity(if millis % 1000 == 0 { (millis / 1000).to_string() } else { format!("{millis}m") })
}
