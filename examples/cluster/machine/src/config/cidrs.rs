//! The CIDRs of Services, pods and load balancers.

use std::net::Ipv4Addr;

use ipnet::{IpNet, Ipv4Net};

pub(crate) const KINDS: [CidrFlagSpec; 3] = [
    CidrFlagSpec {
        flag: "service-cidr",
        users: "Services",
        default: net(10, 96, 12),
        fallback_prefix_len: 16,
        is_immovable: true,
    },
    CidrFlagSpec {
        flag: "cluster-cidr",
        users: "pods",
        default: net(10, 244, 16),
        fallback_prefix_len: 16,
        is_immovable: true,
    },
    CidrFlagSpec {
        flag: "load-balancer-cidr",
        users: "load balancers",
        default: net(10, 112, 24),
        fallback_prefix_len: 24,
        is_immovable: false,
    },
];

/// A cluster's Service, pod and load balancer CIDRs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterCidrs {
    /// The Service CIDR; its IP family is the primary one. Default: 10.96.0.0/12, or a free range if that overlaps a host network.
    pub services: IpNet,
    /// The pod CIDR. Default: 10.244.0.0/16, or a free range.
    pub pods: IpNet,
    /// The CIDR for Services of type LoadBalancer. Default: 10.112.0.0/24, or a free range.
    pub load_balancers: IpNet,
    /// The Service CIDR of the secondary IP family, for dual stack.
    pub second_services: Option<IpNet>,
    /// The pod CIDR of the secondary IP family.
    pub second_pods: Option<IpNet>,
}

impl Default for ClusterCidrs {
    fn default() -> Self {
        let [services, pods, load_balancers] = KINDS.map(|kind| kind.default);
        Self { services, pods, load_balancers, second_services: None, second_pods: None }
    }
}

impl ClusterCidrs {
    /// Returns the pod CIDRs, primary IP family first.
    pub(crate) fn cluster_cidrs(&self) -> Vec<IpNet> {
        [self.pods].into_iter().chain(self.second_pods).collect()
    }

    /// Returns the Service CIDRs, primary IP family first.
    pub(crate) fn service_cidrs(&self) -> Vec<IpNet> {
        [self.services].into_iter().chain(self.second_services).collect()
    }

    /// Returns the CIDRs that kube-proxy handles: the Service CIDRs and the LoadBalancer CIDR.
    pub(crate) fn proxied_cidrs(&self) -> Vec<IpNet> {
        [self.service_cidrs(), vec![self.load_balancers]].concat()
    }

    pub(crate) fn has_ipv6(&self) -> bool {
        self.cluster_cidrs().iter().any(|range| range.addr().is_ipv6())
    }

    pub(crate) fn primary(&self) -> PrimaryCidrs {
        [self.services, self.pods, self.load_balancers]
    }

    pub(crate) fn secondary(&self) -> SecondaryCidrs {
        [self.second_services, self.second_pods]
    }
}

/// Formats CIDRs as a comma-separated flag value.
pub(crate) fn comma_separated(ranges: &[IpNet]) -> String {
    ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// The Service, pod and load balancer CIDRs, in that order.
pub(crate) type PrimaryCidrs = [IpNet; 3];

#[derive(Clone, Copy)]
pub(crate) struct CidrFlagSpec {
    pub(crate) flag: &'static str,
    pub(crate) users: &'static str,
    pub(crate) default: IpNet,
    /// The prefix length of a fallback CIDR that replaces the default.
    pub(crate) fallback_prefix_len: u8,
    /// Whether existing objects keep their addresses when the CIDR changes, so that it cannot be moved.
    pub(crate) is_immovable: bool,
}

pub(crate) const fn net(a: u8, b: u8, length: u8) -> IpNet {
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(a, b, 0, 0), length))
}

/// The Service and pod CIDRs of the secondary IP family, in that order.
pub(crate) type SecondaryCidrs = [Option<IpNet>; 2];
