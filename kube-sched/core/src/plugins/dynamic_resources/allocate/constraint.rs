//! The `matchAttribute` and `distinctAttribute` constraints of a ResourceClaim.

use k8s_openapi::api::resource::v1::DeviceConstraint;

use super::requests::RequestAlternative;
use crate::snapshot::{DeviceAttributeValue, DeviceFacts};

/// Requires an attribute to have the same value on all devices, or a distinct value on each.
#[derive(Debug)]
pub(super) struct AttributeConstraint<'a> {
    /// The requests that the constraint applies to; empty means all.
    requests: &'a [String],
    domain: &'a str,
    id: &'a str,
    is_distinct: bool,
}

impl<'a> AttributeConstraint<'a> {
    /// Parses a `matchAttribute` or `distinctAttribute` constraint; returns `None` for an unknown constraint type.
    pub(super) fn new(constraint: &'a DeviceConstraint) -> Option<Self> {
        let name = constraint.match_attribute.as_deref().or(constraint.distinct_attribute.as_deref())?;
        // An attribute name without a domain matches no device.
        let (domain, id) = name.split_once('/').unwrap_or_default();
        let requests = constraint.requests.as_deref().unwrap_or_default();
        Some(Self { requests, domain, id, is_distinct: constraint.match_attribute.is_none() })
    }

    pub(super) fn applies_to(&self, alternative: &RequestAlternative<'_>) -> bool {
        self.requests.is_empty() || alternative.is_named_in(self.requests)
    }

    fn value<'d>(&self, device: &'d DeviceFacts) -> Option<&'d DeviceAttributeValue> {
        device.attributes.find(self.domain, self.id)
    }
}

/// The attribute values of the devices allocated so far under one constraint.
#[derive(Debug, Clone, Default)]
pub(super) struct AllocatedAttributeValues<'d>(Vec<&'d DeviceAttributeValue>);

impl<'d> AllocatedAttributeValues<'d> {
    /// Adds a device if the constraint still holds with it, and returns whether it does.
    pub(super) fn try_push(&mut self, constraint: &AttributeConstraint<'_>, device: &'d DeviceFacts) -> bool {
        let value = match constraint.value(device) {
            None | Some(DeviceAttributeValue::Unknown) => return false,
            Some(value) => value,
        };

        let is_known = self.0.contains(&value);
        let holds = if constraint.is_distinct { !is_known } else { is_known || self.0.is_empty() };
        if holds {
            self.0.push(value);
        }
        holds
    }

    /// Removes the most recently added device.
    pub(super) fn pop(&mut self) {
        self.0.pop();
    }
}
