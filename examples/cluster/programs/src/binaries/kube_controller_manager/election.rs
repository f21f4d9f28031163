//! The leader election flags of kube-controller-manager.

use std::time::Duration;

use clap::ArgAction;
use kube_api_values::duration;
use kube_ctrl::leader::ElectionConfig;

#[derive(clap::Args)]
pub(crate) struct LeaderElectionFlags {
    /// Enable leader election.
    #[arg(long, default_value_t = true, action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true")]
    leader_elect: bool,
    /// The name of the lease.
    #[arg(long, default_value = super::NAME, value_name = "NAME")]
    leader_elect_resource_name: String,
    /// The namespace of the lease.
    #[arg(long, default_value = "kube-system", value_name = "NAME")]
    leader_elect_resource_namespace: String,
    /// How long candidates wait after the last renewal before they take over the lease.
    #[arg(long, default_value = "15s", value_parser = duration::parse_unsigned, value_name = "DURATION")]
    leader_elect_lease_duration: Duration,
    /// How long the leader tries to renew before it gives up.
    #[arg(long, default_value = "10s", value_parser = duration::parse_unsigned, value_name = "DURATION")]
    leader_elect_renew_deadline: Duration,
    /// The interval between attempts to acquire or renew the lease.
    #[arg(long, default_value = "2s", value_parser = duration::parse_unsigned, value_name = "DURATION")]
    leader_elect_retry_period: Duration,
}

impl LeaderElectionFlags {
    /// Returns the leader election config, or `None` if leader election is disabled.
    pub(crate) fn lease(&self) -> Option<ElectionConfig> {
        if !self.leader_elect {
            return None;
        }
        Some(ElectionConfig {
            name: self.leader_elect_resource_name.clone(),
            namespace: self.leader_elect_resource_namespace.clone(),
            lease_duration: self.leader_elect_lease_duration,
            renew_deadline: self.leader_elect_renew_deadline,
            retry_period: self.leader_elect_retry_period,
            ..ElectionConfig::new("kube-controller-manager", "")
        })
    }
}
