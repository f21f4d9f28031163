//! The CIDRs of Services, pods and load balancers.

use std::net::Ipv4Addr;

use ipnet::{IpNet, Ipv4Net};

/// The flags of the Service, pod and load balancer CIDRs, in the order of [`PrimaryCidrs`].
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

/// A cluster's Service, pod and load balancer CIDRs. For one that is unset, the first start takes the default, or a
/// free range if that overlaps a host network, and later starts keep it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterCidrs {
    /// The Service CIDRs, at most one per IP family. The first one's family is the primary one. Default: 10.96.0.0/12.
    pub services: Vec<IpNet>,
    /// The pod CIDRs, with the same IP families in the same order. Default: 10.244.0.0/16.
    pub pods: Vec<IpNet>,
    /// The CIDR for Services of type LoadBalancer. Default: 10.112.0.0/24.
    pub load_balancers: Option<IpNet>,
}

impl ClusterCidrs {
    /// Returns the Service, pod and load balancer CIDRs of the primary IP family that are set.
    pub(crate) fn primary(&self) -> [Option<IpNet>; 3] {
        [self.services.first().copied(), self.pods.first().copied(), self.load_balancers]
    }
}

/// [`ClusterCidrs`] with the defaults filled in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ResolvedCidrs {
    pub(crate) services: IpNet,
    pub(crate) pods: IpNet,
    pub(crate) load_balancers: IpNet,
    pub(crate) second_services: Option<IpNet>,
    pub(crate) second_pods: Option<IpNet>,
}

impl Default for ResolvedCidrs {
    fn default() -> Self {
        Self::from(&ClusterCidrs::default())
    }
}

impl From<&ClusterCidrs> for ResolvedCidrs {
    fn from(set: &ClusterCidrs) -> Self {
        let [services, pods, load_balancers] = KINDS;
        Self {
            services: set.services.first().copied().unwrap_or(services.default),
            pods: set.pods.first().copied().unwrap_or(pods.default),
            load_balancers: set.load_balancers.unwrap_or(load_balancers.default),
            second_services: set.services.get(1).copied(),
            second_pods: set.pods.get(1).copied(),
        }
    }
}

impl From<ResolvedCidrs> for ClusterCidrs {
    fn from(resolved: ResolvedCidrs) -> Self {
        Self {
            services: resolved.service_cidrs(),
            pods: resolved.cluster_cidrs(),
            load_balancers: Some(resolved.load_balancers),
        }
    }
}

impl ResolvedCidrs {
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

/// A flag that sets one of the cluster's CIDRs.
#[derive(Clone, Copy)]
pub(crate) struct CidrFlagSpec {
    pub(crate) flag: &'static str,
    /// The objects that get their addresses from the CIDR, as messages name them.
    pub(crate) users: &'static str,
    pub(crate) default: IpNet,
    /// The prefix length of a fallback CIDR that replaces the default.
    pub(crate) fallback_prefix_len: u8,
    /// Whether existing objects keep their addresses when the CIDR changes, so that it cannot be moved.
    pub(crate) is_immovable: bool,
}

/// Returns the CIDR `a.b.0.0/length`.
pub(crate) const fn net(a: u8, b: u8, length: u8) -> IpNet {
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(a, b, 0, 0), length))
}

/// The Service and pod CIDRs of the secondary IP family, in that order.
pub(crate) type SecondaryCidrs = [Option<IpNet>; 2];
