//! The flags that configure the controllers.

use std::time::Duration;

use clap::ArgAction;
use kube_api_values::duration;
use kube_cluster_compose::Failure;
use kube_ctrl::AutoscalingConfig;
use kube_ctrl::Config;
use kube_ctrl::EvictionRates;

use super::volumes::VolumeFlags;
use crate::flags::component_gates::Component;

#[derive(clap::Args)]
#[expect(missing_debug_implementations, reason = "no public API")]
pub struct ControllerTuningFlags {
    /// The controllers to run; `*` enables all, `-NAME` disables one.
    #[arg(long, default_value = "*", value_delimiter = ',', value_name = "NAMES")]
    controllers: Vec<String>,
    /// The pod CIDR, or one per IP family, comma-separated; each node gets a subnet of it.
    #[arg(long, default_value = "10.244.0.0/16", value_name = "CIDR")]
    cluster_cidr: String,
    /// Prefix length of a node's pod CIDR in a single-stack cluster.
    #[arg(long, conflicts_with_all = ["node_cidr_mask_size_ipv4", "node_cidr_mask_size_ipv6"], value_name = "BITS")]
    node_cidr_mask_size: Option<u8>,
    /// Prefix length of a node's IPv4 pod CIDR.
    #[arg(long, default_value_t = 24, value_name = "BITS")]
    node_cidr_mask_size_ipv4: u8,
    /// Prefix length of a node's IPv6 pod CIDR.
    #[arg(long, default_value_t = 64, value_name = "BITS")]
    node_cidr_mask_size_ipv6: u8,
    /// Allocate pod CIDRs to nodes.
    #[arg(long, default_value_t = true, action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true")]
    allocate_node_cidrs: bool,
    /// The Service CIDRs, which are excluded from the pod CIDRs of nodes.
    #[arg(long, value_delimiter = ',', value_name = "CIDRS")]
    service_cluster_ip_range: Vec<ipnet::IpNet>,
    /// The maximum number of endpoints in an EndpointSlice.
    #[arg(long, default_value_t = Config::default().max_endpoints_per_slice, value_name = "N")]
    max_endpoints_per_slice: usize,
    /// The maximum number of addresses per Endpoints subset that are mirrored to an EndpointSlice.
    #[arg(long, default_value_t = Config::default().max_mirrored_endpoints, value_name = "N")]
    mirroring_max_endpoints_per_subset: usize,
    /// The number of terminated pods kept before garbage collection; 0 keeps all.
    #[arg(long, default_value_t = Config::default().terminated_pod_threshold, value_name = "N")]
    terminated_pod_gc_threshold: usize,
    /// How long a node may go without a heartbeat before it is marked unhealthy.
    #[arg(long, default_value = "50s", value_parser = duration::parse_unsigned, value_name = "DURATION")]
    node_monitor_grace_period: Duration,
    /// The grace period of a node that has never reported its status.
    #[arg(long, default_value = "1m", value_parser = duration::parse_unsigned, value_name = "DURATION")]
    node_startup_grace_period: Duration,
    /// How often node health is checked.
    #[arg(long, default_value = "5s", value_parser = duration::parse_unsigned, value_name = "DURATION")]
    node_monitor_period: Duration,
    /// The number of unhealthy nodes per second, in each zone, whose pods are evicted.
    #[arg(long, default_value_t = EvictionRates::default().node_eviction_rate, value_name = "NODES")]
    node_eviction_rate: f64,
    /// The node eviction rate in a large unhealthy zone.
    #[arg(long, default_value_t = EvictionRates::default().secondary_node_eviction_rate, value_name = "NODES")]
    secondary_node_eviction_rate: f64,
    /// The fraction of unhealthy nodes at which a zone counts as unhealthy.
    #[arg(long, default_value_t = EvictionRates::default().unhealthy_zone_threshold, value_name = "SHARE")]
    unhealthy_zone_threshold: f64,
    /// Zones of at most this many nodes evict no pods while they are unhealthy.
    #[arg(long, default_value_t = EvictionRates::default().large_cluster_size_threshold, value_name = "NODES")]
    large_cluster_size_threshold: usize,
    /// Enable the garbage collector, which deletes objects whose owners are gone.
    #[arg(long, default_value_t = true, action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true")]
    enable_garbage_collector: bool,
    /// The period of disuse after which an auto-generated service account token Secret is invalidated. It is
    /// deleted after a second such period.
    #[arg(long, default_value = "8760h", value_parser = duration::parse_unsigned, value_name = "DURATION")]
    legacy_service_account_token_clean_up_period: Duration,
    /// Feature gates, as `Name=false`.
    #[arg(long, value_delimiter = ',', value_name = "NAME=BOOL")]
    feature_gates: Vec<String>,
    #[command(flatten)]
    volumes: VolumeFlags,
    #[command(flatten)]
    autoscaling: AutoscalingFlags,
}

#[derive(clap::Args)]
struct AutoscalingFlags {
    /// How often each HorizontalPodAutoscaler is synced.
    #[arg(long, default_value = "15s", value_parser = duration::parse_unsigned, value_name = "DURATION")]
    horizontal_pod_autoscaler_sync_period: Duration,
    /// The relative deviation from the target that a HorizontalPodAutoscaler tolerates without scaling.
    #[arg(long, default_value_t = AutoscalingConfig::default().tolerance, value_name = "SHARE")]
    horizontal_pod_autoscaler_tolerance: f64,
    /// The stabilization window: a HorizontalPodAutoscaler does not scale below any recommendation made within it.
    #[arg(long, default_value = "5m", value_parser = duration::parse_unsigned, value_name = "DURATION")]
    horizontal_pod_autoscaler_downscale_stabilization: Duration,
    /// The period after a pod's start in which its CPU samples count only while it is ready.
    #[arg(long, default_value = "5m", value_parser = duration::parse_unsigned, value_name = "DURATION")]
    horizontal_pod_autoscaler_cpu_initialization_period: Duration,
    /// A pod that became unready within this time after its start counts as never having been ready.
    #[arg(long, default_value = "30s", value_parser = duration::parse_unsigned, value_name = "DURATION")]
    horizontal_pod_autoscaler_initial_readiness_delay: Duration,
}

impl AutoscalingFlags {
    fn config(&self) -> AutoscalingConfig {
        let mut config = AutoscalingConfig::default();
        config.sync_period = self.horizontal_pod_autoscaler_sync_period;
        config.tolerance = self.horizontal_pod_autoscaler_tolerance;
        config.downscale_stabilization = self.horizontal_pod_autoscaler_downscale_stabilization;
        config.cpu_initialization_period = self.horizontal_pod_autoscaler_cpu_initialization_period;
        config.initial_readiness_delay = self.horizontal_pod_autoscaler_initial_readiness_delay;
        config
    }
}

impl ControllerTuningFlags {
    /// Returns the default controller config with these flags applied.
    pub fn config(&self) -> Result<Config, Failure> {
        if self.node_cidr_mask_size.is_some() && self.cluster_cidr.contains(',') {
            return Err("usage of --node-cidr-mask-size is not allowed with dual-stack clusters".into());
        }
        // No gate changes this config, but the gates are still validated, reported and recorded.
        Component::ControllerManager.gates(&self.feature_gates)?;

        let mut controllers = self.controllers.clone();
        if !self.allocate_node_cidrs {
            controllers.push("-node-ipam-controller".to_owned());
        }
        if !self.enable_garbage_collector {
            controllers.push("-garbage-collector-controller".to_owned());
        }

        Ok(Config {
            controllers,
            cluster_cidr: self.cluster_cidr.clone(),
            node_cidr_mask: self.node_cidr_mask_size.unwrap_or(self.node_cidr_mask_size_ipv4),
            node_cidr_mask_ipv6: self.node_cidr_mask_size.unwrap_or(self.node_cidr_mask_size_ipv6),
            service_cidrs: self.service_cluster_ip_range.clone(),
            max_endpoints_per_slice: self.max_endpoints_per_slice,
            terminated_pod_threshold: self.terminated_pod_gc_threshold,
            node_monitor_grace: self.node_monitor_grace_period,
            node_monitor_period: self.node_monitor_period,
            eviction_rates: EvictionRates {
                node_eviction_rate: self.node_eviction_rate,
                secondary_node_eviction_rate: self.secondary_node_eviction_rate,
                unhealthy_zone_threshold: self.unhealthy_zone_threshold,
                large_cluster_size_threshold: self.large_cluster_size_threshold,
            },
            autoscaling: self.autoscaling.config(),
            max_mirrored_endpoints: self.mirroring_max_endpoints_per_subset,
            node_startup_grace: self.node_startup_grace_period,
            legacy_token_period: self.legacy_service_account_token_clean_up_period,
            ..self.volumes.config()?
        })
    }
}
