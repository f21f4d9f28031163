//! Parses the quantities, reserved resources and eviction thresholds of a `KubeletConfiguration`.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::{document::StringMap, invalid};
use crate::{Capacity, EvictionHard, EvictionSoft, Result, pod::quantity};

/// Joins a map into the flag syntax `NAME=VALUE,…`, with `separator` between each name and value.
fn to_flag_value(pairs: &StringMap, separator: char) -> String {
    let pairs: Vec<String> = pairs.iter().map(|(name, value)| format!("{name}{separator}{value}")).collect();
    pairs.join(",")
}

/// Parses `evictionHard`. With `merge`, signals that are not listed get their defaults.
pub(super) fn parse_eviction_hard(thresholds: Option<&StringMap>, merge: bool) -> Result<EvictionHard> {
    let Some(thresholds) = thresholds else { return Ok(EvictionHard::default()) };
    let mut thresholds = thresholds.clone();
    if merge {
        for (signal, threshold) in EvictionHard::default().by_signal() {
            thresholds.entry(signal.to_owned()).or_insert(threshold);
        }
    }
    to_flag_value(&thresholds, '<').parse()
}

pub(super) fn parse_eviction_soft(thresholds: &StringMap, grace_periods: &StringMap) -> Result<EvictionSoft> {
    EvictionSoft::new(&to_flag_value(thresholds, '<'), &to_flag_value(grace_periods, '='))
}

/// Parses a non-negative quantity as an integer.
pub(super) fn parse_quantity(field: &str, text: &str) -> Result<i64> {
    let amount = quantity::parse(&Quantity(text.to_owned())).filter(|amount| *amount >= 0);
    amount.ok_or_else(|| invalid(format!("invalid configuration: {field}: {text:?} is not a quantity")))
}

/// Sums the resources that fields such as `kubeReserved` and `systemReserved` reserve. The second value
/// is the number of reserved PIDs.
pub(super) fn sum_reserved(fields: &[(&str, &StringMap)]) -> Result<(Capacity, u32)> {
    let mut all = Capacity::default();
    let mut pids = 0_i64;
    for &(field, amounts) in fields {
        for (resource, text) in amounts {
            let amount = parse_quantity(field, text)?;
            match resource.as_str() {
                "cpu" => {
                    let millis = quantity::millis(&Quantity(text.clone()));
                    all.cpu_millis = all.cpu_millis.saturating_add(millis);
                }
                "memory" => all.memory_bytes = all.memory_bytes.saturating_add(amount),
                "ephemeral-storage" => all.disk_bytes = all.disk_bytes.saturating_add(amount),
                "pid" => pids = pids.saturating_add(amount),
                _ => {
                    return Err(invalid(format!(
                        "invalid configuration: {field}: cannot reserve {resource:?}"
                    )));
                }
            }
        }
    }
    Ok((all, u32::try_from(pids).unwrap_or(u32::MAX)))
}
