//! The attributes and capacities of a DRA device.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::resource::v1::{Device, DeviceAttribute};
use kube_api_values::quantity::parse_nanos;

use super::ConsumableCapacity;

/// A device's driver, attributes and capacities, as visible to CEL selectors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceFacts {
    /// The name of the device's driver.
    pub driver: Arc<str>,
    /// The device's attributes.
    pub attributes: DeviceAttributeMap,
    /// The device's capacities.
    pub capacity: DeviceAttributeMap,
}

/// Attributes or capacities by domain and identifier. Unqualified names belong to the driver's domain.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DeviceAttributeMap {
    entries: Vec<AttributeEntry>,
    /// The request policies, if these are the capacities of a device with `allowMultipleAllocations`.
    consumable: Option<Box<[ConsumableCapacity]>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct AttributeEntry {
    domain: Arc<str>,
    id: Arc<str>,
    value: DeviceAttributeValue,
}

/// The value of a device attribute or capacity.
#[doc(alias = "DeviceAttribute")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeviceAttributeValue {
    /// A boolean attribute.
    Bool(bool),
    /// An integer attribute.
    Int(i64),
    /// A string attribute.
    Text(Arc<str>),
    /// A semantic version, which may be malformed.
    Version(Arc<str>),
    /// A quantity, in nano-units.
    Quantity(i128),
    /// A value of unknown type, or a malformed quantity.
    Unknown,
}

impl DeviceFacts {
    /// Parses the attributes and capacities of a driver's device.
    #[must_use]
    pub fn parse(driver: &Arc<str>, device: &Device) -> Self {
        let attributes =
            device.attributes.iter().flatten().map(|(name, value)| (name.as_str(), parse_attribute(value)));
        let capacities = device.capacity.iter().flatten();
        let amounts =
            capacities.clone().map(|(name, capacity)| (name.as_str(), parse_capacity(&capacity.value.0)));

        let mut capacity = DeviceAttributeMap::new(driver, amounts);
        if device.allow_multiple_allocations == Some(true) {
            let consumable = capacities.map(|(name, capacity)| ConsumableCapacity::parse(name, capacity));
            capacity.consumable = Some(consumable.collect());
        }
        Self { driver: Arc::clone(driver), attributes: DeviceAttributeMap::new(driver, attributes), capacity }
    }

    /// Whether several requests can share the device (`allowMultipleAllocations`).
    #[must_use]
    pub fn allows_multiple_allocations(&self) -> bool {
        self.capacity.consumable.is_some()
    }

    /// The capacities that each allocation of a shared device consumes a part of; empty for other devices.
    pub(crate) fn consumable_capacities(&self) -> &[ConsumableCapacity] {
        self.capacity.consumable.as_deref().unwrap_or_default()
    }
}

fn parse_attribute(attribute: &DeviceAttribute) -> DeviceAttributeValue {
    if let Some(value) = attribute.int {
        DeviceAttributeValue::Int(value)
    } else if let Some(value) = attribute.bool {
        DeviceAttributeValue::Bool(value)
    } else if let Some(value) = &attribute.string {
        DeviceAttributeValue::Text(value.as_str().into())
    } else if let Some(value) = &attribute.version {
        DeviceAttributeValue::Version(value.as_str().into())
    } else {
        DeviceAttributeValue::Unknown
    }
}

fn parse_capacity(text: &str) -> DeviceAttributeValue {
    parse_nanos(text).map_or(DeviceAttributeValue::Unknown, DeviceAttributeValue::Quantity)
}

impl DeviceAttributeMap {
    fn new<'a>(driver: &Arc<str>, facts: impl Iterator<Item = (&'a str, DeviceAttributeValue)>) -> Self {
        let mut qualified = Vec::new();
        let mut plain = Vec::new();
        // Intern the domains of the attribute names: there are few, and they repeat often.
        let mut domains: BTreeMap<&str, Arc<str>> = BTreeMap::new();
        for (name, value) in facts {
            match name.split_once('/') {
                Some((domain, id)) => {
                    let domain = domains.entry(domain).or_insert_with(|| domain.into());
                    qualified.push(AttributeEntry { domain: Arc::clone(domain), id: id.into(), value });
                }
                None => plain.push(AttributeEntry { domain: Arc::clone(driver), id: name.into(), value }),
            }
        }

        // A name qualified with the driver's domain takes precedence over the unqualified name.
        qualified.append(&mut plain);
        Self { entries: qualified, consumable: None }
    }

    /// Looks up an attribute or capacity by domain and identifier.
    #[must_use]
    pub fn find(&self, domain: &str, id: &str) -> Option<&DeviceAttributeValue> {
        let entry = self.entries.iter().find(|entry| *entry.id == *id && *entry.domain == *domain)?;
        Some(&entry.value)
    }

    /// The distinct domains that have attributes or capacities.
    pub fn domains(&self) -> impl Iterator<Item = Arc<str>> {
        let mut domains = Vec::new();
        for entry in &self.entries {
            if !domains.contains(&entry.domain) {
                domains.push(Arc::clone(&entry.domain));
            }
        }
        domains.into_iter()
    }

    /// The identifiers of the attributes or capacities in a domain.
    pub fn ids(&self, domain: &str) -> impl Iterator<Item = Arc<str>> {
        self.entries.iter().filter(move |entry| *entry.domain == *domain).map(|entry| Arc::clone(&entry.id))
    }
}
