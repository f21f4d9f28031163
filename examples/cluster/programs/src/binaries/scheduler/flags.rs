//! The command-line flags of kube-scheduler, and how they combine with the config file.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser};
use jiff::SignedDuration;
use kube_api_values::duration;
use kube_cluster_compose::Failure;
use kube_ctrl::leader::ElectionConfig;
use kube_sched::framework::Registry;
use kube_sched::plugins::DynamicResources;
use kube_sched::{LeaderElection, Settings};

use super::gates::SchedulerFeatureGates;
use crate::flags::files::read_component_config;
use crate::flags::serving_flags::{IGNORED, ServingFlags};
use crate::flags::stock_defaults::StockDefaults;
use crate::flags::stock_flags;
use crate::network::client;

/// Assigns pods to nodes.
#[derive(Parser)]
#[command(name = "kube-scheduler", version)]
#[expect(missing_debug_implementations, reason = "no public API")]
pub struct SchedulerFlags {
    /// A KubeSchedulerConfiguration, YAML or JSON.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Write the configuration with its defaults to this file and exit.
    #[arg(long, value_name = "FILE")]
    pub(super) write_config_to: Option<PathBuf>,
    /// The address of the API server, instead of the kubeconfig's.
    #[arg(long, value_name = "URL")]
    master: Option<String>,
    #[command(flatten)]
    pub(super) serving: ServingFlags,
    /// Feature gates, as `Name=true`.
    #[arg(long, value_delimiter = ',', value_name = "NAME=BOOL")]
    feature_gates: Vec<String>,
    #[command(flatten)]
    _stock_defaults: StockDefaults,
    /// Log verbosity: 4 and above for debug messages [default: what RUST_LOG says, or 0].
    #[arg(long, short, value_name = "LEVEL")]
    v: Option<u8>,
    #[command(flatten)]
    election: LeaderElectionFlags,
    #[command(flatten)]
    deprecated: DeprecatedFlags,
}

#[derive(Args)]
struct LeaderElectionFlags {
    /// Enable leader election [default: true].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    leader_elect: Option<bool>,
    /// How long candidates wait after the last observed renewal before they take over the lease [default: 15s].
    #[arg(long, value_parser = duration::parse, value_name = "DURATION", allow_hyphen_values = true)]
    leader_elect_lease_duration: Option<SignedDuration>,
    /// How long the leader tries to renew before it gives up [default: 10s].
    #[arg(long, value_parser = duration::parse, value_name = "DURATION", allow_hyphen_values = true)]
    leader_elect_renew_deadline: Option<SignedDuration>,
    /// The interval between attempts to acquire or renew the lease [default: 2s].
    #[arg(long, value_parser = duration::parse, value_name = "DURATION", allow_hyphen_values = true)]
    leader_elect_retry_period: Option<SignedDuration>,
    /// The lease's name [default: kube-scheduler].
    #[arg(long, value_name = "NAME")]
    leader_elect_resource_name: Option<String>,
    /// The lease's namespace [default: kube-system].
    #[arg(long, value_name = "NAMESPACE")]
    leader_elect_resource_namespace: Option<String>,
    /// The type of resource used as the leader election lock; only leases is supported.
    #[arg(long, default_value = "leases", value_parser = ["leases"])]
    leader_elect_resource_lock: String,
}

/// The deprecated flags, which apply only without a config file, as upstream.
#[derive(Args)]
struct DeprecatedFlags {
    /// The kubeconfig for connecting to the API server. Ignored if --config sets its own kubeconfig.
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The client QPS limit, accepted for compatibility; this scheduler leaves rate limiting to the API
    /// server. Ignored with --config.
    #[arg(long, value_name = "NUMBER")]
    kube_api_qps: Option<f32>,
    /// The client burst limit above --kube-api-qps, accepted for compatibility. Ignored with --config.
    #[arg(long, value_name = "NUMBER")]
    kube_api_burst: Option<i32>,
    /// How long a pod may stay unschedulable before it is tried again anyway.
    #[arg(long, value_parser = duration::parse, value_name = "DURATION", default_value = "5m")]
    pod_max_in_unschedulable_pods_duration: SignedDuration,
}

impl SchedulerFlags {
    /// Parses the command line and warns on stderr about flags that have no effect.
    ///
    /// # Errors
    /// Returns clap's errors, including the one for `--help`.
    pub(super) fn read() -> Result<Self, clap::Error> {
        stock_flags::read(IGNORED)
    }

    /// Returns the `tracing` log level for `-v`.
    pub(super) fn log_level(&self) -> Option<&'static str> {
        stock_flags::level(self.v)
    }

    /// Returns the settings from `--config`, or from the deprecated flags without it, with the other flags
    /// applied on top.
    pub fn settings(&self, plugins: Registry) -> Result<Settings, Failure> {
        let gates = SchedulerFeatureGates::parse(&self.feature_gates)?;
        let registry = self.with_gates(plugins, gates.clone());
        let mut settings = match &self.config {
            Some(path) => Settings::from_yaml(&read_component_config(path)?, &registry)?,
            None => {
                let mut settings = Settings::from_yaml(EMPTY_CONFIG, &registry)?;
                let flags = &self.deprecated;
                let connection = &mut settings.client_connection;
                connection.kubeconfig.clone_from(&flags.kubeconfig);
                connection.qps = flags.kube_api_qps.unwrap_or(connection.qps);
                connection.burst = flags.kube_api_burst.unwrap_or(connection.burst);
                settings
            }
        };

        self.election.apply(&mut settings.leader_election)?;
        let max_unschedulable = self.deprecated.pod_max_in_unschedulable_pods_duration;
        settings.scheduler.queue.max_unschedulable = max_unschedulable.unsigned_abs();
        settings.scheduler.nominates_waiting_pods = gates.nominates_waiting_pods();
        Ok(settings)
    }

    /// Applies the feature gates to the plugin registry.
    fn with_gates(&self, mut registry: Registry, gates: SchedulerFeatureGates) -> Registry {
        if self.feature_gates.is_empty() {
            // Keeps any `DynamicResources` plugin that the caller registered.
            return registry;
        }
        registry.register(DynamicResources::NAME, move |args| {
            Ok(std::sync::Arc::new(DynamicResources::from_args(&gates.add_to_args(args))?))
        });
        registry
    }

    /// Creates a client from the configured kubeconfig, or from the in-cluster configuration.
    pub(super) async fn client(&self, settings: &Settings) -> Result<kube::Client, Failure> {
        let kubeconfig =
            settings.client_connection.kubeconfig.as_ref().or(self.deprecated.kubeconfig.as_ref());
        client::connect(kubeconfig.map(PathBuf::as_path), self.master.as_deref()).await
    }
}

/// An empty `KubeSchedulerConfiguration`.
const EMPTY_CONFIG: &str = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n";

impl LeaderElectionFlags {
    fn apply(&self, election: &mut LeaderElection) -> Result<(), Failure> {
        election.leader_elect = self.leader_elect.unwrap_or(election.leader_elect);
        override_duration(&mut election.lease_duration, self.leader_elect_lease_duration);
        override_duration(&mut election.renew_deadline, self.leader_elect_renew_deadline);
        override_duration(&mut election.retry_period, self.leader_elect_retry_period);

        if let Some(name) = &self.leader_elect_resource_name {
            election.resource_name.clone_from(name);
        }
        if let Some(namespace) = &self.leader_elect_resource_namespace {
            election.resource_namespace.clone_from(namespace);
        }
        Ok(election.validate()?)
    }
}

fn override_duration(setting: &mut Duration, flag: Option<SignedDuration>) {
    if let Some(flag) = flag {
        // A negative duration becomes zero, which validation rejects by field name.
        *setting = Duration::try_from(flag).unwrap_or_default();
    }
}

/// Returns the leader election config, or `None` if leader election is disabled.
pub(super) fn lease(settings: &LeaderElection) -> Option<ElectionConfig> {
    if !settings.leader_elect {
        return None;
    }
    Some(ElectionConfig {
        namespace: settings.resource_namespace.clone(),
        name: settings.resource_name.clone(),
        lease_duration: settings.lease_duration,
        renew_deadline: settings.renew_deadline,
        retry_period: settings.retry_period,
        ..ElectionConfig::new("kube-scheduler", "")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::stock_defaults::fixture::{assert_matches_stock, parse};

    #[test]
    fn stock_defaults_match_stock_help() {
        let config = |line: &str| {
            parse::<SchedulerFlags>(line).settings(Registry::default()).unwrap().to_yaml().unwrap()
        };
        assert_matches_stock::<SchedulerFlags>(IGNORED, |flag| config(flag) == config(""));
    }

    #[tokio::test]
    async fn metrics_are_refused_without_authorization_kubeconfig() {
        if !test_support::require(kube::Config::incluster().is_err(), "must not run in a pod") {
            return;
        }

        for (line, is_allowed) in [
            ("", false),
            ("--bind-address=0.0.0.0", false),
            ("--stock-defaults", false),
            ("--authorization-always-allow-paths=/configz,/metric", false),
            ("--authorization-always-allow-paths=/configz,/metrics", true),
            ("--authorization-always-allow-paths=/*", true),
        ] {
            let gate = parse::<SchedulerFlags>(line).serving.gate().await.unwrap();
            let request = http::Request::get("/metrics").body(()).unwrap();
            assert_eq!(gate.authorize(&request).await.is_ok(), is_allowed, "{line}");
        }
    }
}
