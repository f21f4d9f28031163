//! Resource quantities: parsing, comparison and the canonical form.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

const NANO: i128 = 1_000_000_000;
/// The power of ten that [`NANO`] is.
const NANO_DIGITS: i32 = 9;
/// An `i128` holds 38 digits, and only the first 30 can affect a quantity that does not exceed [`MAX_NANOS`].
const MAX_SIGNIFICANT_DIGITS: usize = 30;
/// The largest magnitude a quantity may have; larger ones are capped.
const MAX_NANOS: i128 = i64::MAX as i128 * NANO;

/// The decimal suffixes in ascending order, each with its power of ten.
const DECIMAL_SUFFIXES: [(&str, i32); 10] =
    [("n", -9), ("u", -6), ("m", -3), ("", 0), ("k", 3), ("M", 6), ("G", 9), ("T", 12), ("P", 15), ("E", 18)];
/// The binary suffixes in ascending order, each with its power of two.
const BINARY_SUFFIXES: [(&str, i32); 6] =
    [("Ki", 10), ("Mi", 20), ("Gi", 30), ("Ti", 40), ("Pi", 50), ("Ei", 60)];

/// The suffix format that a quantity was parsed from, and is serialized in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum QuantityFormat {
    Binary,
    Decimal,
    Exponent,
}

/// A fixed-point number with a suffix (`500m`, `1Gi`, `1e3`), exact to 10⁻⁹ and rounded up beyond.
///
/// ```
/// use kube_api_values::quantity::Quantity;
/// let memory: Quantity = "1024Mi".parse()?;
/// assert_eq!(memory.to_string(), "1Gi");
/// assert!(memory > "1G".parse()?);
/// # Ok::<(), kube_api_values::quantity::QuantityError>(())
/// ```
#[derive(Debug, Clone, Copy)]
pub struct Quantity {
    nanos: i128,
    format: QuantityFormat,
}

/// An error from parsing a quantity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QuantityError {
    /// The text is not a number followed by a suffix.
    #[error("quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'")]
    Format,
    /// The suffix is unknown.
    #[error("unable to parse quantity's suffix")]
    Suffix,
}

impl Quantity {
    /// Creates a quantity from milli-units, in decimal format.
    pub fn from_millis(millis: i64) -> Self {
        Self { nanos: i128::from(millis) * (NANO / 1000), format: QuantityFormat::Decimal }
    }

    /// Returns the same value, serialized with binary suffixes such as `Mi`.
    #[must_use]
    pub fn with_binary_format(self) -> Self {
        Self { format: QuantityFormat::Binary, ..self }
    }

    /// The value in units of 10⁻⁹.
    pub fn nanos(self) -> i128 {
        self.nanos
    }

    /// The value in milli-units, rounded up, as used for CPU.
    pub fn millis(self) -> i64 {
        saturate(div_up(self.nanos, NANO / 1000))
    }

    /// The value as a whole number, rounded up.
    pub fn value(self) -> i64 {
        saturate(div_up(self.nanos, NANO))
    }

    /// Zero, in this quantity's format.
    #[must_use]
    pub fn zero(self) -> Self {
        self.with_nanos(0)
    }

    /// Returns a quantity of `nanos` units of 10⁻⁹, in this quantity's format.
    #[must_use]
    pub fn with_nanos(self, nanos: i128) -> Self {
        Self { nanos, ..self }
    }

    /// Whether the value has a fractional part.
    pub fn is_fractional(self) -> bool {
        self.nanos % NANO != 0
    }
}

fn saturate(n: i128) -> i64 {
    i64::try_from(n).unwrap_or(if n < 0 { i64::MIN } else { i64::MAX })
}

/// Division that rounds away from zero.
fn div_up(n: i128, by: i128) -> i128 {
    let quotient = n / by;
    let rest = n % by;
    if rest == 0 { quotient } else { quotient + n.signum() }
}

impl From<i64> for Quantity {
    fn from(number: i64) -> Self {
        Self { nanos: i128::from(number) * NANO, format: QuantityFormat::Decimal }
    }
}

impl PartialEq for Quantity {
    fn eq(&self, other: &Self) -> bool {
        self.nanos == other.nanos
    }
}

impl Eq for Quantity {}

impl PartialOrd for Quantity {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Quantity {
    fn cmp(&self, other: &Self) -> Ordering {
        self.nanos.cmp(&other.nanos)
    }
}

impl std::ops::Add for Quantity {
    type Output = Self;

    /// Adds two quantities, saturating at the maximum magnitude. The sum takes the format of the first
    /// non-zero operand.
    fn add(self, other: Self) -> Self {
        let format = if self.nanos == 0 { other.format } else { self.format };
        Self { nanos: (self.nanos + other.nanos).clamp(-MAX_NANOS, MAX_NANOS), format }
    }
}

impl FromStr for Quantity {
    type Err = QuantityError;

    fn from_str(text: &str) -> Result<Self, QuantityError> {
        let (nanos, format) = parse(text)?;
        Ok(Self { nanos: nanos.clamp(-MAX_NANOS, MAX_NANOS), format })
    }
}

/// Parses a quantity into units of 10⁻⁹. Saturates at `±i128::MAX`, whereas [`Quantity`] is capped at
/// `i64::MAX` whole units.
pub fn parse_nanos(text: &str) -> Option<i128> {
    parse(text).ok().map(|(nanos, _)| nanos)
}

fn parse(text: &str) -> Result<(i128, QuantityFormat), QuantityError> {
    let unsigned = text.trim_prefix(['+', '-']);
    let split = unsigned.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(unsigned.len());
    let (number, suffix) = unsigned.split_at(split);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));

    let has_digits = !whole.is_empty() || !fraction.is_empty();
    if !has_digits || fraction.contains('.') || !is_well_formed_suffix(suffix) {
        return Err(QuantityError::Format);
    }

    let suffix = parse_suffix(suffix).ok_or(QuantityError::Suffix)?;
    let magnitude = nanos(whole, fraction, suffix);
    let value = if text.starts_with('-') { -magnitude } else { magnitude };
    Ok((value, suffix.format))
}

fn is_well_formed_suffix(suffix: &str) -> bool {
    let digits = suffix.trim_start_matches(|c| "eEinumkKMGTP".contains(c));
    let digits = digits.trim_prefix(['+', '-']);
    digits.bytes().all(|b| b.is_ascii_digit())
}

/// A parsed suffix.
#[derive(Clone, Copy)]
struct Suffix {
    format: QuantityFormat,
    /// The power of two in the binary format, and the power of ten in the others.
    exponent: i32,
}

fn parse_suffix(suffix: &str) -> Option<Suffix> {
    if let Some(&(_, exponent)) = DECIMAL_SUFFIXES.iter().find(|(name, _)| *name == suffix) {
        return Some(Suffix { format: QuantityFormat::Decimal, exponent });
    }
    if let Some(&(_, exponent)) = BINARY_SUFFIXES.iter().find(|(name, _)| *name == suffix) {
        return Some(Suffix { format: QuantityFormat::Binary, exponent });
    }
    let exponent = suffix.strip_prefix(['e', 'E'])?.parse().ok()?;
    Some(Suffix { format: QuantityFormat::Exponent, exponent })
}

/// Computes the magnitude in units of 10⁻⁹, rounded up and saturating.
fn nanos(whole: &str, fraction: &str, suffix: Suffix) -> i128 {
    let Suffix { format, exponent } = suffix;
    let fraction = fraction.trim_end_matches('0');
    let mut digits = whole.bytes().chain(fraction.bytes()).skip_while(|digit| *digit == b'0');
    let significant = digits.by_ref().take(MAX_SIGNIFICANT_DIGITS);
    let mantissa = significant.fold(0, |sum, digit| sum * 10 + i128::from(digit - b'0'));
    if mantissa == 0 {
        return 0;
    }

    // The magnitude is `mantissa * 10^power_of_ten`, times the suffix.
    let dropped = i32::try_from(digits.count()).unwrap_or(i32::MAX);
    let fraction_digits = i32::try_from(fraction.len()).unwrap_or(i32::MAX);
    let mut power_of_ten = NANO_DIGITS.saturating_add(dropped).saturating_sub(fraction_digits);

    let mut value = mantissa;
    if format == QuantityFormat::Binary {
        // Round off trailing digits until the product fits.
        while value > i128::MAX >> exponent {
            value = div_up(value, 10);
            power_of_ten = power_of_ten.saturating_add(1);
        }
        value <<= exponent;
    } else {
        power_of_ten = power_of_ten.saturating_add(exponent);
    }

    let is_truncated = dropped > 0;
    scale_by_power_of_ten(value, power_of_ten, is_truncated)
}

/// Multiplies a positive value by a power of ten, rounding up and saturating.
fn scale_by_power_of_ten(value: i128, power_of_ten: i32, is_truncated: bool) -> i128 {
    let scale = 10_i128.checked_pow(power_of_ten.unsigned_abs());
    if power_of_ten >= 0 {
        return scale.and_then(|factor| value.checked_mul(factor)).unwrap_or(i128::MAX);
    }

    match scale {
        // The division looks exact only because digits were dropped, so it is rounded up too.
        Some(divisor) if is_truncated && value % divisor == 0 => value / divisor + 1,
        Some(divisor) => div_up(value, divisor),
        // The divisor exceeds every value, so the quotient rounds up to the smallest unit.
        None => 1,
    }
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.nanos == 0 {
            return f.write_str("0");
        }

        // Binary suffixes start at 1024 and express no fractions, so other values are written as decimals.
        if self.format == QuantityFormat::Binary && self.nanos.abs() >= 1024 * NANO && !self.is_fractional() {
            write_binary(self.nanos / NANO, f)
        } else {
            write_decimal(self.nanos, self.format, f)
        }
    }
}

/// Writes a whole number with the largest binary suffix that loses no precision.
fn write_binary(mut value: i128, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let mut suffix = "";
    for (larger, _) in BINARY_SUFFIXES {
        if value % 1024 != 0 {
            break;
        }
        value /= 1024;
        suffix = larger;
    }
    write!(f, "{value}{suffix}")
}

/// Writes units of 10⁻⁹ with the largest decimal suffix or exponent that loses no precision.
fn write_decimal(mut value: i128, format: QuantityFormat, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let mut index = 0;
    while value % 1000 == 0 && index + 1 < DECIMAL_SUFFIXES.len() {
        value /= 1000;
        index += 1;
    }

    let (suffix, exponent) = DECIMAL_SUFFIXES[index];
    if exponent == 0 {
        write!(f, "{value}")
    } else if format == QuantityFormat::Exponent {
        write!(f, "{value}e{exponent}")
    } else {
        write!(f, "{value}")?;
        f.write_str(suffix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_serialize_in_canonical_form() {
        let cases = [
            ("0", "0"),
            ("0.5", "500m"),
            ("1.5Gi", "1536Mi"),
            ("1024Ki", "1Mi"),
            ("100Ki", "100Ki"),
            ("1000m", "1"),
            ("1000k", "1M"),
            ("12e6", "12e6"),
            ("1000e3", "1e6"),
            ("-1.0m", "-1m"),
            ("0.1n", "1n"),
            ("0.99999999999999999999999999999Ti", "1Ti"),
            ("512", "512"),
            ("1Ki", "1Ki"),
            ("0.5Ki", "512"),
            (".5", "500m"),
            ("99999999999999999999", "9223372036854775807"),
        ];
        for (text, canonical) in cases {
            assert_eq!(text.parse::<Quantity>().unwrap().to_string(), canonical, "{text}");
        }
    }

    #[test]
    fn malformed_quantities_are_rejected() {
        for text in ["", "a", "1.2.3", "1 Gi", "--1", "+", "1Gi5x", "m", "1Xi", "."] {
            assert_eq!(text.parse::<Quantity>(), Err(QuantityError::Format), "{text}");
        }
        for text in ["1ki", "1Ke", "1mm", "1Gi5", "1e"] {
            assert_eq!(text.parse::<Quantity>(), Err(QuantityError::Suffix), "{text}");
        }
    }

    #[test]
    fn quantities_compare_by_value_and_round_up() {
        let q = |t: &str| t.parse::<Quantity>().unwrap();
        assert!(q("1Gi") > q("1G"));
        assert_eq!(q("1000m"), q("1"));
        let table = [
            ("0", 0, 0),
            ("1", 1, 1000),
            ("100m", 1, 100),
            ("1.5", 2, 1500),
            ("0.1", 1, 100),
            (".5", 1, 500),
            ("1Ki", 1024, 1_024_000),
            ("1.5Gi", 1_610_612_736, 1_610_612_736_000),
            ("2k", 2000, 2_000_000),
            ("1e3", 1000, 1_000_000),
            ("1E2", 100, 100_000),
            ("5E", 5_000_000_000_000_000_000, i64::MAX),
            ("-1", -1, -1000),
            ("+2", 2, 2000),
            ("1n", 1, 1),
            ("1500u", 1, 2),
            ("100Ei", i64::MAX, i64::MAX),
        ];
        for (text, units, millis) in table {
            assert_eq!((q(text).value(), q(text).millis()), (units, millis), "{text}");
        }
    }

    #[test]
    fn parse_nanos_handles_tiny_and_huge_values() {
        for (text, nanos) in [
            ("40Gi", 42_949_672_960_000_000_000),
            ("2.5", 2_500_000_000),
            ("-1n", -1),
            ("0.1n", 1),
            ("16Ei", 18_446_744_073_709_551_616_000_000_000),
            ("1e99", i128::MAX),
            ("1e2147483647", i128::MAX),
        ] {
            assert_eq!(parse_nanos(text), Some(nanos), "{text}");
        }
    }

    #[test]
    fn computed_quantities_serialize_in_canonical_form() {
        for (millis, decimal, binary) in
            [(1500, "1500m", "1500m"), (1_000_000, "1k", "1k"), (2_048_000, "2048", "2Ki")]
        {
            assert_eq!(Quantity::from_millis(millis).to_string(), decimal);
            assert_eq!(Quantity::from_millis(millis).with_binary_format().to_string(), binary);
        }
    }
}
