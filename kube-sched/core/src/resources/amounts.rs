//! Resource amounts as integers. CPU, memory, ephemeral storage and pods have their own fields; other
//! resources are stored by name.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::{milli_value, value};
use crate::Error;

/// The four resources every node has, as integers; small enough to be copied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Amounts {
    /// CPU in millicores.
    pub milli_cpu: i64,
    /// Memory in bytes.
    pub memory: i64,
    /// Ephemeral storage in bytes.
    pub ephemeral_storage: i64,
    /// Number of pods.
    pub pods: i64,
}

impl Amounts {
    /// Adds or subtracts `other`, with saturating arithmetic.
    pub(crate) fn adjust(&mut self, other: &Self, adjustment: Adjustment) {
        self.milli_cpu = self.milli_cpu.saturating_add(adjustment.signed(other.milli_cpu));
        self.memory = self.memory.saturating_add(adjustment.signed(other.memory));
        self.ephemeral_storage =
            self.ephemeral_storage.saturating_add(adjustment.signed(other.ephemeral_storage));
        self.pods = self.pods.saturating_add(adjustment.signed(other.pods));
    }
}

/// Whether something is added to a total or removed from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Adjustment {
    Add,
    Remove,
}

impl Adjustment {
    /// Returns the change of the total for this `amount`.
    #[inline]
    pub(crate) fn signed(self, amount: i64) -> i64 {
        match self {
            Self::Add => amount,
            Self::Remove => amount.saturating_neg(),
        }
    }
}

/// A resource list: the four standard resources, and all others (extended, huge pages, attachable volumes) by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resources {
    /// CPU, memory, ephemeral storage and pods.
    pub base: Amounts,
    /// Extended resources and huge pages, sorted by name, in whole units.
    pub extended: Vec<(Arc<str>, i64)>,
}

impl Resources {
    /// Parses a Kubernetes resource list.
    ///
    /// # Errors
    /// [`Error::Quantity`] when a quantity is malformed.
    pub fn parse(list: &BTreeMap<String, Quantity>) -> Result<Self, Error> {
        let mut resources = Self::default();
        for (name, quantity) in list {
            let amount = if name == "cpu" { milli_value(&quantity.0)? } else { value(&quantity.0)? };
            *resources.amount_mut(name) = amount;
        }
        Ok(resources)
    }

    /// The amount of the resource called `name` (millicores for `cpu`); zero if it is absent.
    #[must_use]
    pub fn get(&self, name: &str) -> i64 {
        match name {
            "cpu" => self.base.milli_cpu,
            "memory" => self.base.memory,
            "ephemeral-storage" => self.base.ephemeral_storage,
            "pods" => self.base.pods,
            _ => amount_of(&self.extended, name),
        }
    }

    /// Whether all amounts except `pods` are zero.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let Amounts { milli_cpu, memory, ephemeral_storage, .. } = self.base;
        milli_cpu == 0 && memory == 0 && ephemeral_storage == 0 && self.extended.is_empty()
    }

    pub(crate) fn amount_mut(&mut self, name: &str) -> &mut i64 {
        match name {
            "cpu" => &mut self.base.milli_cpu,
            "memory" => &mut self.base.memory,
            "ephemeral-storage" => &mut self.base.ephemeral_storage,
            "pods" => &mut self.base.pods,
            _ => extended_amount_mut(&mut self.extended, name),
        }
    }

    /// Adds the amounts of `other`, resource by resource.
    pub(crate) fn add(&mut self, other: &Self) {
        self.base.adjust(&other.base, Adjustment::Add);
        adjust_extended(&mut self.extended, &other.extended, Adjustment::Add);
    }

    /// Sets each resource to the maximum of `self` and `other`.
    pub(crate) fn max(&mut self, other: &Self) {
        let base = &mut self.base;
        base.milli_cpu = base.milli_cpu.max(other.base.milli_cpu);
        base.memory = base.memory.max(other.base.memory);
        base.ephemeral_storage = base.ephemeral_storage.max(other.base.ephemeral_storage);
        base.pods = base.pods.max(other.base.pods);
        for (name, amount) in &other.extended {
            let slot = self.amount_mut(name);
            *slot = (*slot).max(*amount);
        }
    }
}

/// The amount of `name` in a sorted list of extended resources.
#[must_use]
pub(crate) fn amount_of(extended: &[(Arc<str>, i64)], name: &str) -> i64 {
    extended.iter().find(|(other, _)| &**other == name).map_or(0, |(_, amount)| *amount)
}

fn extended_amount_mut<'a>(extended: &'a mut Vec<(Arc<str>, i64)>, name: &str) -> &'a mut i64 {
    let index = match extended.binary_search_by(|(other, _)| (**other).cmp(name)) {
        Ok(index) => index,
        Err(index) => {
            extended.insert(index, (name.into(), 0));
            index
        }
    };
    let (_, amount) = &mut extended[index];
    amount
}

/// Adds `other` to `extended` or subtracts it, and removes entries that become zero.
pub(crate) fn adjust_extended(
    extended: &mut Vec<(Arc<str>, i64)>,
    other: &[(Arc<str>, i64)],
    adjustment: Adjustment,
) {
    for (name, amount) in other {
        let slot = extended_amount_mut(extended, name);
        *slot = slot.saturating_add(adjustment.signed(*amount));
    }
    extended.retain(|(_, amount)| *amount != 0);
}
