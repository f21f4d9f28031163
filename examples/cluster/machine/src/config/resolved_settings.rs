//! The cluster-wide settings with a value for each.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use jiff::SignedDuration;
use kube_node::EvictionHard;
use kube_node::internal::network::mesh::Mode;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::settings::DeclaredSettings;
use super::{BuiltinComponent, ClusterSettings, domain};

/// [`ClusterSettings`] with the defaults filled in, as the cluster stores them and the components use them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct ResolvedSettings {
    pub(crate) disable: Vec<BuiltinComponent>,
    pub(crate) ingress_class: Vec<String>,
    pub(crate) ingress_http_port: u16,
    pub(crate) ingress_https_port: u16,
    pub(crate) ingress_trusted_proxies: Vec<IpNet>,
    pub(crate) cluster_domain: String,
    pub(crate) dns_pods: bool,
    pub(crate) gateway_api: bool,
    pub(crate) virtual_ip: Option<IpAddr>,
    pub(crate) load_balancer_range: Option<(IpAddr, IpAddr)>,
    pub(crate) load_balancer_on_nodes: bool,
    #[serde(with = "crate::config::text")]
    pub(crate) pod_network: Mode,
    pub(crate) eviction_hard: BTreeMap<String, String>,
    pub(crate) image_gc_high_threshold: u8,
    pub(crate) shutdown_grace_period: SignedDuration,
    pub(crate) system_reserved: BTreeMap<String, String>,
}

impl Default for ResolvedSettings {
    fn default() -> Self {
        let thresholds = EvictionHard::default().by_signal();
        Self {
            disable: Vec::new(),
            ingress_class: Vec::new(),
            ingress_http_port: 80,
            ingress_https_port: 443,
            ingress_trusted_proxies: Vec::new(),
            cluster_domain: domain::DEFAULT.into(),
            dns_pods: false,
            gateway_api: false,
            virtual_ip: None,
            load_balancer_range: None,
            load_balancer_on_nodes: false,
            pod_network: Mode::default(),
            eviction_hard: thresholds.into_iter().map(|(signal, value)| (signal.to_owned(), value)).collect(),
            image_gc_high_threshold: 85,
            shutdown_grace_period: SignedDuration::from_secs(30),
            system_reserved: BTreeMap::new(),
        }
    }
}

impl ResolvedSettings {
    pub(crate) fn has(&self, part: BuiltinComponent) -> bool {
        !self.disable.contains(&part)
    }

    pub(crate) fn has_dns_pods(&self) -> bool {
        self.dns_pods && self.has(BuiltinComponent::Dns)
    }

    pub(crate) fn has_virtual_ips(&self) -> bool {
        self.virtual_ip.is_some() || self.load_balancer_range.is_some() || self.load_balancer_on_nodes
    }

    pub(crate) fn values(&self) -> DeclaredSettings {
        serde_json::from_value(json!(self)).unwrap_or_default()
    }
}

impl From<ClusterSettings> for ResolvedSettings {
    fn from(set: ClusterSettings) -> Self {
        let default = Self::default();
        Self {
            disable: set.disable,
            ingress_class: set.ingress_class,
            ingress_http_port: set.ingress_http_port.unwrap_or(default.ingress_http_port),
            ingress_https_port: set.ingress_https_port.unwrap_or(default.ingress_https_port),
            ingress_trusted_proxies: set.ingress_trusted_proxies,
            cluster_domain: set.cluster_domain.unwrap_or(default.cluster_domain),
            dns_pods: set.dns_pods.unwrap_or(default.dns_pods),
            gateway_api: set.gateway_api.unwrap_or(default.gateway_api),
            virtual_ip: set.virtual_ip,
            load_balancer_range: set.load_balancer_range,
            load_balancer_on_nodes: set.load_balancer_on_nodes.unwrap_or(default.load_balancer_on_nodes),
            pod_network: set.pod_network.unwrap_or(default.pod_network),
            eviction_hard: set.eviction_hard.unwrap_or(default.eviction_hard),
            image_gc_high_threshold: set.image_gc_high_threshold.unwrap_or(default.image_gc_high_threshold),
            shutdown_grace_period: set.shutdown_grace_period.unwrap_or(default.shutdown_grace_period),
            system_reserved: set.system_reserved.unwrap_or(default.system_reserved),
        }
    }
}

impl From<ResolvedSettings> for ClusterSettings {
    fn from(resolved: ResolvedSettings) -> Self {
        Self {
            disable: resolved.disable,
            ingress_class: resolved.ingress_class,
            ingress_http_port: Some(resolved.ingress_http_port),
            ingress_https_port: Some(resolved.ingress_https_port),
            ingress_trusted_proxies: resolved.ingress_trusted_proxies,
            cluster_domain: Some(resolved.cluster_domain),
            dns_pods: Some(resolved.dns_pods),
            gateway_api: Some(resolved.gateway_api),
            virtual_ip: resolved.virtual_ip,
            load_balancer_range: resolved.load_balancer_range,
            load_balancer_on_nodes: Some(resolved.load_balancer_on_nodes),
            pod_network: Some(resolved.pod_network),
            eviction_hard: Some(resolved.eviction_hard),
            image_gc_high_threshold: Some(resolved.image_gc_high_threshold),
            shutdown_grace_period: Some(resolved.shutdown_grace_period),
            system_reserved: Some(resolved.system_reserved),
        }
    }
}
