//! Compiles CEL device selectors, and exposes devices to them as the `device` variable.

use std::sync::{Arc, LazyLock};

use kube_api_cel::{Environment, ForeignObject, ForeignPosition, Program, Scope, Value};

use super::DeviceSelector;
use crate::snapshot::{DeviceAttributeMap, DeviceAttributeValue, DeviceFacts};

/// The numeric tags that identify the `attributes` and `capacity` fields of the CEL `device` variable.
const ATTRIBUTES: u8 = 1;
const CAPACITY: u8 = 2;

static ENVIRONMENT: LazyLock<Environment> = LazyLock::new(|| Environment::for_device_selectors().lenient());

/// A compiled CEL selector expression.
#[derive(Debug)]
pub(super) struct CelSelector(Program);

/// Compiles an expression. The error is CEL's message, which users see as it is.
pub(super) fn compile(text: &str) -> Result<CelSelector, String> {
    ENVIRONMENT.parse(text).map(CelSelector).map_err(|error| error.message().to_owned())
}

impl DeviceSelector for CelSelector {
    fn matches(&self, device: &DeviceFacts, budget: &mut u64) -> Result<bool, String> {
        let device = Value::Foreign(device, ForeignPosition::default());
        match Scope::new(&ENVIRONMENT, vec![device]).evaluate(&self.0, budget) {
            Ok(Value::Bool(result)) => Ok(result),
            Ok(other) => {
                Err(format!("CEL result of type {} could not be converted to bool", other.type_name()))
            }
            Err(failure) => Err(failure.to_string()),
        }
    }
}

impl DeviceFacts {
    fn part(&self, place: &ForeignPosition) -> Option<&DeviceAttributeMap> {
        match place.part {
            ATTRIBUTES => Some(&self.attributes),
            CAPACITY => Some(&self.capacity),
            _ => None,
        }
    }
}

/// Exposes a device to CEL expressions: the `device` variable itself, its `attributes` or `capacity` map by
/// domain, or the possibly empty map of one domain.
impl ForeignObject for DeviceFacts {
    fn type_name(&self, place: &ForeignPosition) -> &'static str {
        if self.part(place).is_some() { "map" } else { "kubernetes.DRADevice" }
    }

    fn get(&self, place: &ForeignPosition, key: &str) -> Result<Option<Value<'_>>, String> {
        let inside = |part, name| Ok(Some(Value::Foreign(self, ForeignPosition { part, name })));
        match (self.part(place), &place.name, key) {
            (Some(facts), Some(domain), id) => facts.find(domain, id).map(to_cel_value).transpose(),
            (Some(_), None, domain) => inside(place.part, Some(domain.into())),
            (None, _, "driver") => Ok(Some(Value::text(Arc::clone(&self.driver)))),
            (None, _, "allowMultipleAllocations") => {
                Ok(Some(Value::Bool(self.allows_multiple_allocations())))
            }
            (None, _, "attributes") => inside(ATTRIBUTES, None),
            (None, _, "capacity") => inside(CAPACITY, None),
            _ => Ok(None),
        }
    }

    fn keys(&self, place: &ForeignPosition) -> Option<Vec<Arc<str>>> {
        let facts = self.part(place)?;
        Some(match &place.name {
            Some(domain) => facts.ids(domain).collect(),
            None => facts.domains().collect(),
        })
    }
}

fn to_cel_value(fact: &DeviceAttributeValue) -> Result<Value<'static>, String> {
    Ok(match fact {
        DeviceAttributeValue::Bool(value) => Value::Bool(*value),
        DeviceAttributeValue::Int(value) => Value::Int(*value),
        DeviceAttributeValue::Text(value) => Value::text(Arc::clone(value)),
        DeviceAttributeValue::Version(text) => Value::version(text)?,
        DeviceAttributeValue::Quantity(amount) => Value::Quantity(*amount),
        DeviceAttributeValue::Unknown => return Err("unsupported attribute value".to_owned()),
    })
}
