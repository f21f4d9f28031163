//! The settings that nodes and add-ons take from their cluster, as they do in the `cluster` binary.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::policies::PolicyEnforcement;
use crate::{ClusterDnsServer, Node};

/// The cluster-wide facts behind the defaults. A setting that the caller has changed stays as it is.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterDefaults {
    pub(crate) pod_cidrs: Vec<IpNet>,
    #[cfg_attr(not(feature = "ingress"), expect(dead_code, reason = "only the ingress proxy needs them"))]
    pub(crate) service_cidrs: Vec<IpNet>,
    /// The cluster IP of the DNS Service.
    pub(crate) dns_ip: Option<IpAddr>,
    /// The domain that cluster DNS serves.
    pub(crate) domain: Option<String>,
    /// Whether the dataplanes of simulated nodes get NetworkPolicies too.
    pub(crate) has_simulated_policies: bool,
}

impl ClusterDefaults {
    pub(crate) fn configure_node(&self, node: &mut Node) {
        let unchanged = kube_node::Config::default();
        let config = &mut node.config;
        if config.cluster_dns.is_empty()
            && let Some(dns_ip) = self.dns_ip
        {
            config.cluster_dns.push(dns_ip);
        }
        self.set_domain(&mut config.cluster_domain, &unchanged.cluster_domain);

        if let Some(dns) = &mut node.dns {
            self.configure_dns(dns);
        }
    }

    /// Decides how a node treats NetworkPolicies, unless the caller has.
    pub(crate) async fn configure_policies(&self, node: &mut Node) {
        // A runtime that does not answer counts as real.
        let is_simulated = node.is_simulated
            || node.runtime.capabilities("").await.is_ok_and(|capabilities| capabilities.simulated);

        if matches!(node.policies, PolicyEnforcement::Unset) {
            let dataplane = node.proxy.as_ref().map(|proxy| &proxy.dataplane);
            if !is_simulated {
                node.policies = PolicyEnforcement::by(dataplane).unwrap_or(PolicyEnforcement::FailClosed);
            } else if self.has_simulated_policies {
                node.policies = PolicyEnforcement::by(dataplane).unwrap_or_default();
            }
        }

        #[cfg(target_os = "linux")]
        if !is_simulated && matches!(node.policies, PolicyEnforcement::Enforcer(_)) {
            let checked = crate::BridgeCheck(node.runtime.clone());
            node.runtime = std::sync::Arc::new(crate::wrap::WrapperAdapter(checked));
        }
    }

    pub(crate) fn configure_dns(&self, dns: &mut ClusterDnsServer) {
        dns.pod_cidrs = Some(self.pod_cidrs.clone());
    }

    /// Tells the proxy which addresses and names are inside the cluster, where tenants must not send it at will.
    #[cfg(feature = "ingress")]
    pub(crate) fn configure_ingress(&self, config: &mut crate::ingress::Config) {
        config.cluster_networks.extend(self.pod_cidrs.iter().chain(&self.service_cidrs));
        self.set_domain(&mut config.cluster_domain, &crate::ingress::Config::default().cluster_domain);
    }

    fn set_domain(&self, domain: &mut String, unchanged: &str) {
        if let Some(served) = &self.domain
            && domain == unchanged
        {
            domain.clone_from(served);
        }
    }
}
