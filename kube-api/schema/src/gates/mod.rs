//! Feature gates: which of the fields that are not stable a server keeps.

mod dropped;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::error::{Error, Result};
use crate::level::GATES;

#[doc(hidden)]
pub use dropped::Dropped;

/// On here and off upstream: the scheduler acts on their fields, and would ignore a device's taint that the server had dropped.
const ON_HERE: [&str; 4] =
    ["DRADeviceBindingConditions", "DRADeviceTaints", "DRAPartitionableDevices", "GenericWorkload"];

/// Upstream's feature gates that guard fields. While one is off, writes lose its fields without a word, as upstream; an object that
/// has one of them already keeps the use of all.
///
/// By default gates are as in a stock server, but `GenericWorkload`, `DRADeviceTaints`, `DRAPartitionableDevices` and
/// `DRADeviceBindingConditions` are on.
///
/// ```
/// let mut gates = kube_api_schema::gates::FeatureGates::default();
/// assert!(!gates.is_on("ContainerStopSignals"));
/// gates.set("ContainerStopSignals", true)?;
/// assert!(gates.is_on("ContainerStopSignals"));
/// # Ok::<(), kube_api_schema::error::Error>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeatureGates(BTreeMap<&'static str, bool>);

impl Default for FeatureGates {
    fn default() -> Self {
        Self(table().iter().map(|gate| (gate.name, gate.is_on || ON_HERE.contains(&gate.name))).collect())
    }
}

impl FeatureGates {
    /// Turns a gate on or off.
    ///
    /// # Errors
    /// [`Error::BadRequest`] for one that is not among [`FeatureGates::names`].
    pub fn set(&mut self, name: &str, is_on: bool) -> Result<()> {
        let unknown = || Error::bad_request(format!("unrecognized feature gate: {name}"));
        *self.0.get_mut(name).ok_or_else(unknown)? = is_on;
        Ok(())
    }

    /// Whether there is such a gate, and it is on.
    pub fn is_on(&self, name: &str) -> bool {
        self.0.get(name) == Some(&true)
    }

    /// The gates that there are, in the order of the alphabet. Those of stable features, and those that guard no field, are not.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.0.keys().copied()
    }
}

/// A row of `gates.txt`.
#[derive(Debug)]
struct Gate {
    name: &'static str,
    is_on: bool,
    fields: Vec<Field>,
}

#[derive(Debug)]
struct Field {
    /// The definition that has it, as the tables name it.
    owner: &'static str,
    name: &'static str,
    /// The field is the gate's only if it holds this one.
    holding: Option<&'static str>,
}

fn table() -> Vec<Gate> {
    let mut gates: Vec<Gate> = Vec::new();
    for line in GATES.lines() {
        let mut words = line.split_whitespace();
        let [Some(first), Some(second), third] = [(); 3].map(|()| words.next()) else { continue };
        match gates.last_mut().filter(|_| line.starts_with(' ')) {
            Some(gate) => gate.fields.push(Field { owner: first, name: second, holding: third }),
            None => gates.push(Gate { name: first, is_on: third == Some("on"), fields: Vec::new() }),
        }
    }
    gates
}
