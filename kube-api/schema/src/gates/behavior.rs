//! The feature gates that change the API server's behavior and guard no field.
#![expect(missing_docs, reason = "internal")]

use super::FeatureGateState::{self, Absent, Ga, Off, On};
use super::{FeatureGateSpec, FeatureGates};
use crate::Level;
use crate::level::LEVEL_COUNT;

/// The states of one gate over time.
struct GateHistory {
    name: &'static str,
    /// The state in each Kubernetes version, in the order of [`Level::ALL`].
    states: [FeatureGateState; LEVEL_COUNT],
}

/// Defines [`BehaviorGate`] and [`TABLE`] from one list. Requests look a gate up by its discriminant, so the two
/// must have the same order, which separate definitions could not guarantee.
macro_rules! behavior_gates {
    ($($name:ident: $states:expr,)*) => {
        /// A feature gate that guards no field, under upstream's name.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum BehaviorGate {
            $($name,)*
        }

        /// The history of each gate, in the order of the variants.
        const TABLE: &[GateHistory] = &[$(GateHistory { name: stringify!($name), states: $states },)*];
    };
}

// The columns are Kubernetes 1.35, 1.36 and 1.37.
behavior_gates! {
    APIServerIdentity: [On, On, On],
    AllowUnsafeMalformedObjectDeletion: [Off, Off, On],
    ComponentFlagz: [Off, On, On],
    ComponentStatusz: [Off, On, On],
    ConstrainedImpersonation: [Off, On, On],
    DRAResourceClaimGranularStatusAuthorization: [Absent, On, On],
    ExternalServiceAccountTokenSigner: [On, Ga, Ga],
    HPAScaleToZero: [Off, Off, On],
    ManifestBasedAdmissionControlConfig: [Absent, Off, On],
    MutablePodResourcesForSuspendedJobs: [Off, On, On],
    MutableSchedulingDirectivesForSuspendedJobs: [Off, On, On],
    NativeHistograms: [Absent, Off, On],
    RelaxedServiceNameValidation: [Off, On, Ga],
    RestartAllContainersOnContainerExits: [Off, On, On],
    StrictIPCIDRValidation: [Off, On, On],
    UnknownVersionInteroperabilityProxy: [Off, On, On],
    WatchListCompression: [Absent, Absent, On],
    WebhookRoundTripLoadBalancing: [Absent, Absent, On],
}

/// A Kubernetes version with the state of every [`BehaviorGate`]. Converting a [`Level`] gives its defaults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BehaviorGates {
    pub level: Level,
    enabled: [bool; TABLE.len()],
}

impl BehaviorGates {
    pub fn is_enabled(self, gate: BehaviorGate) -> bool {
        self.enabled[gate as usize]
    }
}

impl From<Level> for BehaviorGates {
    fn from(level: Level) -> Self {
        FeatureGates { level, ..FeatureGates::default() }.behavior()
    }
}

impl Default for BehaviorGates {
    fn default() -> Self {
        Level::default().into()
    }
}

impl FeatureGates {
    /// Returns whether a gate is enabled. Unlike [`FeatureGates::is_on`], this is cheap enough for every request.
    pub fn is_enabled(&self, gate: BehaviorGate) -> bool {
        self.is_gate_enabled(&spec(self.level, gate as usize))
    }

    #[doc(hidden)]
    pub fn behavior(&self) -> BehaviorGates {
        let enabled = std::array::from_fn(|index| self.is_gate_enabled(&spec(self.level, index)));
        BehaviorGates { level: self.level, enabled }
    }
}

pub(super) fn specs(level: Level) -> impl Iterator<Item = FeatureGateSpec> {
    (0..TABLE.len()).map(move |index| spec(level, index))
}

fn spec(level: Level, index: usize) -> FeatureGateSpec {
    let gate = &TABLE[index];
    FeatureGateSpec { name: gate.name, state: gate.states[level as usize], fields: Vec::new() }
}
