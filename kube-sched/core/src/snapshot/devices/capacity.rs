//! Consumable capacity: devices with `allowMultipleAllocations` are shared by claims until their capacity is used up.

use std::collections::BTreeMap;

use k8s_openapi::api::resource::v1::{DeviceCapacity, DeviceRequestAllocationResult};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as QuantityText;
use kube_api_values::quantity::Quantity;

/// One capacity of a shared device, with its request policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ConsumableCapacity {
    /// The name as the ResourceSlice spells it.
    pub(crate) name: String,
    pub(crate) total: Quantity,
    /// The amount that a request consumes if it does not name this capacity.
    default: Quantity,
    valid: ValidAmounts,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum ValidAmounts {
    Any,
    Values(Vec<Quantity>),
    Range { min: Quantity, max: Option<Quantity>, step: Option<Quantity> },
}

/// Parses a quantity. A malformed one, which the API server would reject, counts as zero.
fn parse(text: &QuantityText) -> Quantity {
    text.0.parse().unwrap_or(Quantity::from(0))
}

impl ConsumableCapacity {
    pub(super) fn parse(name: &str, capacity: &DeviceCapacity) -> Self {
        let total = parse(&capacity.value);
        let policy = capacity.request_policy.clone().unwrap_or_default();
        let valid = match (policy.valid_range, policy.valid_values) {
            (Some(range), _) => ValidAmounts::Range {
                min: parse(&range.min),
                max: range.max.as_ref().map(parse),
                step: range.step.as_ref().map(parse).filter(|step| step.nanos() > 0),
            },
            (_, Some(values)) if !values.is_empty() => {
                ValidAmounts::Values(values.iter().map(parse).collect())
            }
            _ => ValidAmounts::Any,
        };
        Self { name: name.to_owned(), total, default: policy.default.as_ref().map_or(total, parse), valid }
    }

    /// Rounds a request up to the next amount that the policy allows, if there is one. A negative request is never
    /// allowed, since it would add capacity.
    pub(crate) fn consumption(&self, requested: Option<Quantity>) -> Option<Quantity> {
        let Some(requested) = requested else { return Some(self.default) };
        match &self.valid {
            ValidAmounts::Any => Some(requested).filter(|amount| amount.nanos() >= 0),
            ValidAmounts::Values(values) => values.iter().copied().filter(|value| *value >= requested).min(),
            ValidAmounts::Range { min, max, step } => {
                // The valid amounts are `min` plus a multiple of `step`.
                let amount = requested.max(*min);
                let step = step.map_or(1, Quantity::nanos);
                let padding = (min.nanos() - amount.nanos()).rem_euclid(step);
                let rounded = amount.with_nanos(amount.nanos() + padding);
                if max.is_some_and(|max| rounded > max) { None } else { Some(rounded) }
            }
        }
    }
}

/// The allocations that share one device.
#[derive(Debug, Clone, Default)]
pub(crate) struct DeviceShares {
    pub(crate) count: u32,
    /// The consumed amount of each capacity, in nano-units.
    pub(crate) consumed: BTreeMap<String, i128>,
}

impl DeviceShares {
    /// Adds an allocation's share.
    pub(super) fn add(&mut self, result: &DeviceRequestAllocationResult) {
        self.count = self.count.saturating_add(1);
        for (name, amount) in result.consumed_capacity.iter().flatten() {
            *self.consumed.entry(name.clone()).or_default() += parse(amount).nanos();
        }
    }

    /// Removes an allocation's share.
    pub(super) fn remove(&mut self, result: &DeviceRequestAllocationResult) {
        self.count = self.count.saturating_sub(1);
        for (name, amount) in result.consumed_capacity.iter().flatten() {
            *self.consumed.entry(name.clone()).or_default() -= parse(amount).nanos();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn capacity_request_is_rounded_up_by_request_policy() {
        let range = json!({"default": "2Gi", "validRange": {"min": "2Gi", "max": "6Gi", "step": "2Gi"}});
        let values = json!({"default": "1", "validValues": ["1", "4"]});
        let fractions = json!({"default": "100m", "validRange": {"min": "100m", "step": "200m"}});
        for (policy, requested, expected) in [
            (&json!(null), None, Some("8Gi")),
            (&json!(null), Some("3Gi"), Some("3Gi")),
            (&json!(null), Some("-1"), None),
            (&range, None, Some("2Gi")),
            (&range, Some("1"), Some("2Gi")),
            (&range, Some("3Gi"), Some("4Gi")),
            (&range, Some("6Gi"), Some("6Gi")),
            (&range, Some("7Gi"), None),
            (&values, Some("2"), Some("4")),
            (&values, Some("5"), None),
            (&fractions, Some("350m"), Some("500m")),
        ] {
            let capacity = from_value(json!({"value": "8Gi", "requestPolicy": policy})).unwrap();
            let found = ConsumableCapacity::parse("c", &capacity)
                .consumption(requested.map(|text| text.parse().unwrap()));
            assert_eq!(found.map(|amount| amount.to_string()).as_deref(), expected, "{policy} {requested:?}");
        }
    }
}
