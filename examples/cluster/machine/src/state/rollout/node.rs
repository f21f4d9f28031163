//! A Node as a rollout sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The facts about a Node. The serialized ones are cached for checks without an API server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct NodeFacts {
    pub(crate) name: String,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) capacity: BTreeMap<String, String>,
    /// The cluster-wide kubelet fields that the node's `--kubelet-arg` overrides.
    pub(crate) overrides: BTreeSet<String>,
    /// Whether `cluster` runs the node, and not another kubelet or a simulation.
    pub(crate) is_machine: bool,
    #[serde(skip)]
    pub(crate) is_control_plane: bool,
    #[serde(skip)]
    pub(crate) is_ready: bool,
    /// Whether the heartbeats have stopped.
    #[serde(skip)]
    pub(crate) is_silent: bool,
    /// The reasons of the node's current conditions.
    #[serde(skip)]
    pub(crate) faults: BTreeSet<String>,
    /// `None` if the node's release has no rollouts.
    #[serde(skip)]
    pub(crate) report: Option<NodeReport>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct NodeReport {
    /// The build that wrote the report. An earlier release would leave a stale one in place.
    pub(crate) build: String,
    pub(crate) overrides: BTreeSet<String>,
    /// A rollout's ID, and the machine's state in it.
    pub(crate) trial: Option<(String, TrialState)>,
    pub(crate) binary: Option<BinaryCheck>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum TrialState {
    /// The machine has not begun, for this reason.
    Blocked(String),
    Trying,
    Healthy,
    Failed(String),
}

/// A machine's response to the check of `cluster upgrade`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct BinaryCheck {
    pub(crate) id: String,
    pub(crate) result: Result<InstalledBinary, String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct InstalledBinary {
    pub(crate) path: String,
    pub(crate) build: String,
    /// Whether the machine already runs this file.
    pub(crate) is_running: bool,
}

impl NodeFacts {
    pub(crate) fn state_in(&self, rollout_id: &str) -> Option<&TrialState> {
        let (id, state) = self.report.as_ref()?.trial.as_ref()?;
        (id == rollout_id).then_some(state)
    }

    pub(crate) fn binary(&self, check_id: &str) -> Option<&Result<InstalledBinary, String>> {
        let check = self.report.as_ref()?.binary.as_ref()?;
        (check.id == check_id).then_some(&check.result)
    }
}
