//! Feature gates: which of the fields that are not stable a server keeps.

mod dropped;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::Level;
use crate::error::{Error, Result};

#[doc(hidden)]
pub use dropped::Dropped;

const TABLE: &str = include_str!("../../schemas/gates.txt");

/// Upstream's feature gates that guard fields. While one is off, writes lose its fields, as upstream; an object that has one of them
/// already keeps the use of all.
///
/// A gate that is not set has the default of the server's [`Level`], which is upstream's with these exceptions:
/// - At 1.35 `GenericWorkload`, `DRADeviceTaints`, `DRAPartitionableDevices` and `DRADeviceBindingConditions` are on: the scheduler
///   would ignore a device's taint that the server had dropped.
/// - `MaxUnavailableStatefulSet` is on at every level.
/// - From 1.36 on a gate is off if no role of this workspace honours its fields, and a write that loses one gets a warning.
///
/// ```
/// let mut gates = kube_api_schema::gates::FeatureGates::default();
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
    /// Turns a gate on or off. That has no effect at a level which lacks the gate.
    ///
    /// # Errors
    /// [`Error::BadRequest`] for one that is not among [`FeatureGates::names`].
    pub fn set(&mut self, name: &str, is_on: bool) -> Result<()> {
        let unknown = || Error::bad_request(format!("unrecognized feature gate: {name}"));
        let name = self.names().find(|known| *known == name).ok_or_else(unknown)?;
        self.set.insert(name, is_on);
        Ok(())
    }

    /// Whether there is such a gate, and it is on.
    pub fn is_on(&self, name: &str) -> bool {
        table(self.level).iter().any(|gate| gate.name == name && self.has(gate))
    }

    /// The gates of all levels, in the order of the alphabet. Those that guard no field are not among them.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + '_ {
        table(self.level).into_iter().map(|gate| gate.name)
    }

    /// The same settings over the defaults of another level.
    ///
    /// # Errors
    /// [`Error::BadRequest`] if a gate is turned off whose feature is stable there.
    #[doc(hidden)]
    pub fn at(self, level: Level) -> Result<Self> {
        let is_refused = |gate: &Gate| gate.state == State::Ga && self.set.get(gate.name) == Some(&false);
        match table(level).into_iter().find(is_refused) {
            Some(Gate { name, .. }) => Err(Error::bad_request(format!(
                "cannot set feature gate {name} to false, feature is locked to true in {level}"
            ))),
            None => Ok(Self { level, ..self }),
        }
    }

    #[doc(hidden)]
    pub fn level(&self) -> Level {
        self.level
    }

    fn has(&self, gate: &Gate) -> bool {
        let usual = matches!(gate.state, State::On | State::Ga);
        gate.state != State::Absent && self.set.get(gate.name).copied().unwrap_or(usual)
    }
}

/// A row of `gates.txt` at one level.
#[derive(Debug)]
struct Gate {
    name: &'static str,
    state: State,
    fields: Vec<Field>,
}

/// Explained in `gates.txt`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Absent,
    Off,
    Missing,
    On,
    Ga,
}

#[derive(Debug)]
struct Field {
    /// The definition that has it, as the tables name it.
    owner: &'static str,
    name: &'static str,
    /// The field is the gate's only if it holds this one.
    holding: Option<&'static str>,
}

fn table(level: Level) -> Vec<Gate> {
    let mut gates: Vec<Gate> = Vec::new();
    for line in TABLE.lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split_whitespace();
        let Some(first) = words.next() else { continue };
        match gates.last_mut().filter(|_| line.starts_with(' ')) {
            Some(gate) => {
                gate.fields.extend(words.next().map(|name| Field {
                    owner: first,
                    name,
                    holding: words.next(),
                }));
            }
            None => {
                gates.push(Gate { name: first, state: state(words.nth(level as usize)), fields: Vec::new() })
            }
        }
    }
    gates
}

fn state(word: Option<&str>) -> State {
    match word {
        Some("off") => State::Off,
        Some("missing") => State::Missing,
        Some("on") => State::On,
        Some("ga") => State::Ga,
        _ => State::Absent,
    }
}
