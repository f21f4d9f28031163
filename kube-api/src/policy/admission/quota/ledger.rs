//! The quotas of a namespace as a value, for a caller that has no store.

use jiff::Timestamp;
use kube_api_schema::object::field_mut;
use serde_json::Value;

use super::super::totals::Amounts;
use super::{QuotaError, QuotaObjectChange, calculate_usage, charge, resources_without_usage};

/// No time passes, so no terminating pod outlives its grace period.
const NOW: Timestamp = Timestamp::UNIX_EPOCH;

/// The ResourceQuotas of one namespace, charged as the registry charges them. A kind is an API group and a plural.
#[derive(Debug, Clone, Default)]
pub struct QuotaLedger(Vec<Value>);

impl QuotaLedger {
    /// Adds a quota, with the limits of its spec in force.
    pub fn insert(&mut self, mut quota: Value) {
        let hard = quota["spec"]["hard"].clone();
        field_mut(&mut quota, "status").insert("hard".to_owned(), hard);
        self.0.push(quota);
    }

    /// Whether a quota limits a kind, but does not know its usage.
    pub fn lacks_usage(&self, kind: (&str, &str)) -> bool {
        self.0.iter().any(|quota| !resources_without_usage(quota, kind).is_empty())
    }

    /// Computes the usage that is not known from all objects of a kind.
    pub fn count(&mut self, kind: (&str, &str), objects: &[Value]) {
        for quota in &mut self.0 {
            let names = resources_without_usage(quota, kind);
            calculate_usage(quota, &names, kind, objects.iter(), NOW);
        }
    }

    /// Charges a new object.
    ///
    /// # Errors
    /// Fails if a quota denies the object; nothing is charged then.
    pub fn create(&mut self, kind: (&str, &str), object: &Value) -> Result<(), QuotaError> {
        self.apply(&QuotaObjectChange { kind, old: None, new: Some(object), now: NOW })
    }

    /// Releases the usage of a deleted object.
    pub fn delete(&mut self, kind: (&str, &str), object: &Value) {
        // No quota denies a deletion.
        _ = self.apply(&QuotaObjectChange { kind, old: Some(object), new: None, now: NOW });
    }

    fn apply(&mut self, change: &QuotaObjectChange<'_>) -> Result<(), QuotaError> {
        // No quota is updated until all of them have accepted the change.
        let mut charged = Vec::new();
        for quota in &self.0 {
            charged.push(charge(quota, change, &Amounts::new())?);
        }

        for (quota, updated) in self.0.iter_mut().zip(charged) {
            if let Some(updated) = updated {
                *quota = updated;
            }
        }
        Ok(())
    }
}
