//! The rollout as `cluster status` shows it.

use jiff::Timestamp;
use kube::Client;
use serde::Serialize;

use crate::components::health::printable;
use crate::components::rollout::api::RolloutApi;
use crate::state::rollout::Phase;

/// The cluster's current or last rollout of settings or binaries.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct RolloutStatus {
    /// Whether it still runs.
    pub(crate) state: RolloutState,
    /// The change, its progress, and the cause of a stop.
    pub(crate) summary: String,
    /// The time of its last step.
    pub(crate) updated: Timestamp,
}

/// The state of a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RolloutState {
    /// Machines are changing.
    Running,
    /// All machines that took part have changed.
    Complete,
    /// A machine has failed, or the operator has aborted it.
    Stopped,
}

impl RolloutStatus {
    /// Returns `None` if there has been no rollout, or its record cannot be read. The rest of a status report is
    /// useful without it.
    pub(crate) async fn read(client: &Client) -> Option<Self> {
        let rollout = match RolloutApi(client.clone()).read().await {
            Ok(stored) => stored.rollout?,
            Err(error) => {
                tracing::debug!(%error, "failed to read the rollout, so the status leaves it out");
                return None;
            }
        };

        let state = match rollout.phase {
            Phase::Running => RolloutState::Running,
            Phase::Complete => RolloutState::Complete,
            Phase::Stopped(_) => RolloutState::Stopped,
        };
        Some(Self { state, summary: printable(&rollout.to_string()), updated: rollout.updated })
    }

    pub(crate) fn text(&self) -> String {
        format!("{}, {}", self.updated.strftime("%F %T UTC"), self.summary)
    }
}
