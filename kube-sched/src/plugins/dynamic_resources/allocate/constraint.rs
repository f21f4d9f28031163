//! What the devices of a claim must have in common.

use k8s_openapi::api::resource::v1::DeviceConstraint;

use super::needs::Alternative;
use crate::snapshot::{DeviceFacts, Fact};

/// All devices must have the same value of an attribute, or each another one.
#[derive(Debug)]
pub(super) struct Constraint<'a> {
    /// The requests it is about; none means all.
    requests: &'a [String],
    domain: &'a str,
    id: &'a str,
    is_distinct: bool,
}

impl<'a> Constraint<'a> {
    /// `None` for a constraint of a type that is not known.
    pub(super) fn new(constraint: &'a DeviceConstraint) -> Option<Self> {
        let name = constraint.match_attribute.as_deref().or(constraint.distinct_attribute.as_deref())?;
        // An attribute without a domain is one that no device has.
        let (domain, id) = name.split_once('/').unwrap_or_default();
        let requests = constraint.requests.as_deref().unwrap_or_default();
        Some(Self { requests, domain, id, is_distinct: constraint.match_attribute.is_none() })
    }

    pub(super) fn concerns(&self, alternative: &Alternative<'_>) -> bool {
        self.requests.is_empty() || alternative.is_meant_by(self.requests)
    }

    fn value<'d>(&self, device: &'d DeviceFacts) -> Option<&'d Fact> {
        device.attributes.find(self.domain, self.id)
    }
}

/// The values of the devices so far.
#[derive(Debug, Clone, Default)]
pub(super) struct Common<'d>(Vec<&'d Fact>);

impl<'d> Common<'d> {
    /// Adds a device, if the constraint holds with it.
    pub(super) fn add(&mut self, constraint: &Constraint<'_>, device: &'d DeviceFacts) -> bool {
        let Some(value) = constraint.value(device).filter(|value| **value != Fact::Unknown) else {
            return false;
        };
        let holds = self.0.is_empty() || self.0.contains(&value) != constraint.is_distinct;
        self.0.extend(holds.then_some(value));
        holds
    }

    /// Takes the last device back.
    pub(super) fn remove(&mut self) {
        self.0.pop();
    }
}
