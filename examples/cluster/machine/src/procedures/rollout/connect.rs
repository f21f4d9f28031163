//! Connects a rollout command to this machine's API server.

use std::path::Path;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::Refusal;

use crate::components::admin_client::admin_client;
use crate::components::health::observe::is_control_plane;
use crate::components::rollout::api::RolloutApi;
use crate::state::rollout::LocalRollout;

const MIN_CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a client with the admin certificate in `data_dir`. Refuses a machine without a control plane.
pub(super) async fn connect(data_dir: &Path) -> Result<RolloutApi, Failure> {
    if !is_control_plane(data_dir) {
        let advice = "this machine has no control plane: run this on a control plane node";
        return Err(Refusal::Final(advice.into()).into());
    }
    Ok(RolloutApi(admin_client(data_dir).await?))
}

/// Returns how long a command waits for this machine's API server, which a rollout may be restarting.
pub(super) fn connect_timeout(data_dir: &Path) -> Duration {
    match LocalRollout::read(data_dir).trial {
        Some(trial) => trial.change.timeout().max(MIN_CONNECT_TIMEOUT),
        None => MIN_CONNECT_TIMEOUT,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::rollout::{Change, Trial};

    #[test]
    fn rollout_commands_wait_as_long_as_machine_may_restart() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(connect_timeout(dir.path()), MIN_CONNECT_TIMEOUT);

        let change = Change::Binary { build: "2".into(), backup: String::new(), timeout_seconds: 600 };
        LocalRollout::update(dir.path(), |local| local.trial = Some(Trial::own(change))).unwrap();
        assert_eq!(connect_timeout(dir.path()), Duration::from_secs(600));
    }
}
