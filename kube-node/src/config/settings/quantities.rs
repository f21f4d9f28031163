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

/// The resources that are kept from pods.
#[derive(Debug, Default)]
pub(super) struct Reservation {
    pub(super) capacity: Capacity,
    pub(super) pids: u32,
}

impl Reservation {
    /// Adds the `amounts` of a field such as `kubeReserved` or `systemReserved`.
    pub(super) fn reserve(&mut self, field: &str, amounts: &StringMap) -> Result<()> {
        let all = &mut self.capacity;
        for (resource, text) in amounts {
            let amount = parse_quantity(field, text)?;
            match resource.as_str() {
                "cpu" => {
                    let millis = quantity::millis(&Quantity(text.clone()));
                    all.cpu_millis = all.cpu_millis.saturating_add(millis);
                }
                "memory" => all.memory_bytes = all.memory_bytes.saturating_add(amount),
                "ephemeral-storage" => all.disk_bytes = all.disk_bytes.saturating_add(amount),
                "pid" => self.pids = self.pids.saturating_add(u32::try_from(amount).unwrap_or(u32::MAX)),
                _ => {
                    return Err(invalid(format!(
                        "invalid configuration: {field}: cannot reserve {resource:?}"
                    )));
                }
            }
        }
        Ok(())
    }
}
