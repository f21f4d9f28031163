//! Taints and tolerations.

/// Whether a toleration with this operator tolerates a taint. Each is given as key, value and effect; absent equals
/// empty.
///
/// ```
/// use kube_api_values::taint::tolerates;
/// let taint = [Some("disk"), Some("slow"), Some("NoSchedule")];
/// assert!(tolerates(Some("Exists"), [None; 3], taint) && tolerates(None, taint, taint));
/// assert!(!tolerates(None, [Some("disk"), None, None], taint));
/// ```
#[inline]
pub fn tolerates(operator: Option<&str>, toleration: [Option<&str>; 3], taint: [Option<&str>; 3]) -> bool {
    let [[key, value, effect], taint] = [toleration, taint].map(|parts| parts.map(Option::unwrap_or_default));
    let matches_key_and_value = match operator.unwrap_or_default() {
        "" | "Equal" => !key.is_empty() && [key, value] == taint[..2],
        "Exists" => key.is_empty() || key == taint[0],
        _ => false,
    };
    matches_key_and_value && (effect.is_empty() || effect == taint[2])
}
