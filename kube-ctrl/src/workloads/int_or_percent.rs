//! Resolves `IntOrString` values that may be percentages.

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

/// The direction in which a percentage is rounded to a whole number of pods.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Rounding {
    Up,
    Down,
}

/// Returns an integer value as is, or a percentage of `total`. A string that is not a percentage counts as 0%.
pub(crate) fn scaled_value(value: &IntOrString, total: i32, rounding: Rounding) -> i32 {
    let percent: i64 = match value {
        IntOrString::Int(number) => return *number,
        IntOrString::String(text) => {
            text.strip_suffix('%').and_then(|digits| digits.parse().ok()).unwrap_or(0)
        }
    };

    let hundredths = percent.saturating_mul(i64::from(total));
    let rounded = match rounding {
        Rounding::Up => hundredths.saturating_add(99).div_euclid(100),
        Rounding::Down => hundredths.div_euclid(100),
    };
    i32::try_from(rounded).unwrap_or(i32::MAX)
}
