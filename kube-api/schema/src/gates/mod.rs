//! Feature gates, which decide whether the server keeps alpha and beta fields, and how it behaves.

mod behavior;
mod dropped;
mod path_tree;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::Level;
use crate::error::{Error, Result};

pub use behavior::{BehaviorGate, BehaviorGates};
pub use dropped::DisabledFieldDropper;

const TABLE: &str = include_str!("../../schemas/gates.txt");

/// The upstream feature gates that guard API fields, or change the API server's behavior. As upstream, a disabled
/// gate's fields are dropped on write, unless the existing object already uses one of them.
///
/// An unset feature gate has the default of the Kubernetes version that the server emulates ([`Level`]). The
/// defaults match upstream's, with these exceptions:
/// - In 1.35, `GenericWorkload`, `DRADeviceTaints`, `DRAPartitionableDevices` and
///   `DRADeviceBindingConditions` are enabled. Otherwise the server would drop device taints and the
///   scheduler would ignore them.
/// - `MaxUnavailableStatefulSet` is enabled in every version.
/// - From 1.36 on, a gate is disabled if no component in this workspace implements its fields. A write that
///   loses such a field gets a warning.
///
/// ```
/// # use kube_api_schema::gates as kube_api;
/// let mut gates = kube_api::FeatureGates::default();
/// assert!(!gates.is_on("ContainerStopSignals"));
/// gates.set("ContainerStopSignals", true)?;
/// assert!(gates.is_on("ContainerStopSignals"));
/// # Ok::<(), kube_api_schema::error::Error>(())
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeatureGates {
    level: Level,
    set: BTreeMap<&'static str, bool>,
}

impl FeatureGates {
    /// Enables or disables a gate. Has no effect in a Kubernetes version that lacks the gate.
    ///
    /// # Errors
    /// Returns [`Error::BadRequest`] if `name` is not in [`FeatureGates::names`].
    pub fn set(&mut self, name: &str, is_on: bool) -> Result<()> {
        let Some(name) = self.names().find(|known| *known == name) else {
            return Err(Error::bad_request(format!("unrecognized feature gate: {name}")));
        };
        self.set.insert(name, is_on);
        Ok(())
    }

    /// Returns whether the named gate exists and is enabled.
    pub fn is_on(&self, name: &str) -> bool {
        parse_gates(self.level).iter().any(|gate| gate.name == name && self.is_gate_enabled(gate))
    }

    /// Returns the gate names of all supported versions, in alphabetical order.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + '_ {
        parse_gates(self.level).into_iter().map(|gate| gate.name)
    }

    /// Applies the explicitly set feature gates to the defaults of another Kubernetes version.
    ///
    /// # Errors
    /// Returns [`Error::BadRequest`] if a gate that is GA in that version is disabled.
    pub fn at(self, level: Level) -> Result<Self> {
        for FeatureGateSpec { name, state, .. } in parse_gates(level) {
            if state == FeatureGateState::Ga && self.set.get(name) == Some(&false) {
                return Err(Error::bad_request(format!(
                    "cannot set feature gate {name} to false, feature is locked to true in {level}"
                )));
            }
        }
        Ok(Self { level, ..self })
    }

    /// Returns the Kubernetes version whose defaults apply.
    pub fn level(&self) -> Level {
        self.level
    }

    fn is_gate_enabled(&self, gate: &FeatureGateSpec) -> bool {
        match gate.state {
            FeatureGateState::Absent => false,
            FeatureGateState::Ga => true,
            state => self.set.get(gate.name).copied().unwrap_or(state == FeatureGateState::On),
        }
    }
}

/// A feature gate from `gates.txt`, with its state in one Kubernetes version.
#[derive(Debug)]
struct FeatureGateSpec {
    name: &'static str,
    state: FeatureGateState,
    fields: Vec<GatedField>,
}

/// A feature gate's state in one Kubernetes version. `gates.txt` documents the values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FeatureGateState {
    Absent,
    Off,
    Unimplemented,
    On,
    Ga,
}

#[derive(Debug)]
struct GatedField {
    /// The schema definition that contains the field, as named in the schema tables.
    owner: &'static str,
    name: &'static str,
    /// If set, the feature gate applies to the field only when the field contains this subfield.
    required_subfield: Option<&'static str>,
}

fn parse_gates(level: Level) -> Vec<FeatureGateSpec> {
    let mut gates: Vec<FeatureGateSpec> = Vec::new();
    for line in TABLE.lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split_whitespace();
        let Some(first) = words.next() else { continue };

        // An indented line is a field of the gate above it. A gate's line has one state per Kubernetes version.
        if line.starts_with(' ')
            && let Some(gate) = gates.last_mut()
        {
            let Some(name) = words.next() else { continue };
            gate.fields.push(GatedField { owner: first, name, required_subfield: words.next() });
        } else {
            let state = parse_state(words.nth(level as usize));
            gates.push(FeatureGateSpec { name: first, state, fields: Vec::new() });
        }
    }

    gates.extend(behavior::specs(level));
    gates.sort_by_key(|gate| gate.name);
    gates
}

fn parse_state(word: Option<&str>) -> FeatureGateState {
    match word {
        Some("off") => FeatureGateState::Off,
        Some("missing") => FeatureGateState::Unimplemented,
        Some("on") => FeatureGateState::On,
        Some("ga") => FeatureGateState::Ga,
        _ => FeatureGateState::Absent,
    }
}
