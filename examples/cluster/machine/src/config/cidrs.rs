//! The CIDRs of Services, pods and load balancers.

use std::net::Ipv4Addr;
use std::ops::{Index, IndexMut};

use ipnet::{IpNet, Ipv4Net};

/// The CIDRs of a cluster that sets none, unless they overlap a host network.
pub(crate) const DEFAULT_CIDRS: PrimaryCidrs =
    PerCidrKind { services: net(10, 96, 12), pods: net(10, 244, 16), load_balancers: net(10, 112, 24) };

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
    /// Returns the CIDRs of the primary IP family that are set.
    pub(crate) fn primary(&self) -> PerCidrKind<Option<IpNet>> {
        PerCidrKind {
            services: self.services.first().copied(),
            pods: self.pods.first().copied(),
            load_balancers: self.load_balancers,
        }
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
        Self {
            services: set.services.first().copied().unwrap_or(DEFAULT_CIDRS.services),
            pods: set.pods.first().copied().unwrap_or(DEFAULT_CIDRS.pods),
            load_balancers: set.load_balancers.unwrap_or(DEFAULT_CIDRS.load_balancers),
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
        PerCidrKind { services: self.services, pods: self.pods, load_balancers: self.load_balancers }
    }

    pub(crate) fn secondary(&self) -> SecondaryCidrs {
        SecondaryCidrs { services: self.second_services, pods: self.second_pods }
    }
}

/// The purpose of one of the cluster's CIDRs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CidrKind {
    Services,
    Pods,
    LoadBalancers,
}

impl CidrKind {
    /// All kinds, in the order in which they are chosen and checked.
    pub(crate) const ALL: [Self; 3] = [Self::Services, Self::Pods, Self::LoadBalancers];

    /// Returns the name of the flag that sets the CIDR.
    pub(crate) fn flag(self) -> &'static str {
        match self {
            Self::Services => "service-cidr",
            Self::Pods => "cluster-cidr",
            Self::LoadBalancers => "load-balancer-cidr",
        }
    }

    /// Returns the objects that get their addresses from the CIDR, as messages name them.
    pub(crate) fn users(self) -> &'static str {
        match self {
            Self::Services => "Services",
            Self::Pods => "pods",
            Self::LoadBalancers => "load balancers",
        }
    }

    /// Returns the prefix length of a fallback CIDR that replaces the default.
    pub(crate) fn fallback_prefix_len(self) -> u8 {
        match self {
            Self::Services | Self::Pods => 16,
            Self::LoadBalancers => 24,
        }
    }

    /// Whether existing objects keep their addresses when the CIDR changes, so that it cannot be moved.
    pub(crate) fn is_immovable(self) -> bool {
        matches!(self, Self::Services | Self::Pods)
    }
}

/// One value for each [`CidrKind`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PerCidrKind<T> {
    pub(crate) services: T,
    pub(crate) pods: T,
    pub(crate) load_balancers: T,
}

impl<T> PerCidrKind<T> {
    /// Returns the values in the order of [`CidrKind::ALL`].
    pub(crate) fn into_values(self) -> [T; 3] {
        [self.services, self.pods, self.load_balancers]
    }
}

impl<T> Index<CidrKind> for PerCidrKind<T> {
    type Output = T;

    fn index(&self, kind: CidrKind) -> &T {
        match kind {
            CidrKind::Services => &self.services,
            CidrKind::Pods => &self.pods,
            CidrKind::LoadBalancers => &self.load_balancers,
        }
    }
}

impl<T> IndexMut<CidrKind> for PerCidrKind<T> {
    fn index_mut(&mut self, kind: CidrKind) -> &mut T {
        match kind {
            CidrKind::Services => &mut self.services,
            CidrKind::Pods => &mut self.pods,
            CidrKind::LoadBalancers => &mut self.load_balancers,
        }
    }
}

/// The CIDRs of the primary IP family.
pub(crate) type PrimaryCidrs = PerCidrKind<IpNet>;

/// The CIDRs of the secondary IP family, which only a dual-stack cluster has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SecondaryCidrs {
    pub(crate) services: Option<IpNet>,
    pub(crate) pods: Option<IpNet>,
}

impl SecondaryCidrs {
    /// Returns the CIDR of this kind. Load balancers have none in the secondary family.
    pub(crate) fn get(&self, kind: CidrKind) -> Option<IpNet> {
        match kind {
            CidrKind::Services => self.services,
            CidrKind::Pods => self.pods,
            CidrKind::LoadBalancers => None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.services.is_none() && self.pods.is_none()
    }
}

/// Formats CIDRs as a comma-separated flag value.
pub(crate) fn comma_separated(ranges: &[IpNet]) -> String {
    ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// Returns the CIDR `a.b.0.0/length`.
pub(crate) const fn net(a: u8, b: u8, length: u8) -> IpNet {
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(a, b, 0, 0), length))
}
