//! Load balancer health checks, and counts of Service ports without local endpoints.

use k8s_openapi::api::core::v1::ServiceSpec;

use crate::Family;

/// A Service's load balancer health check, which reports whether this node has local endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HealthCheck {
    /// The `healthCheckNodePort`, served over HTTP.
    pub(crate) port: u16,
    /// The number of ready endpoints on this node.
    pub(crate) local_endpoints: usize,
}

impl HealthCheck {
    /// Returns the health check of a LoadBalancer Service with `externalTrafficPolicy: Local`, or `None` for
    /// any other Service.
    pub(super) fn from_spec(spec: &ServiceSpec, local_endpoints: usize) -> Option<Self> {
        let is_needed = spec.type_.as_deref() == Some("LoadBalancer")
            && spec.external_traffic_policy.as_deref() == Some("Local");
        if !is_needed {
            return None;
        }

        let port = u16::try_from(spec.health_check_node_port?).ok().filter(|port| *port > 0)?;
        Some(Self { port, local_endpoints })
    }
}

/// A count of Service ports per IP family.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PortCountsByIpFamily {
    pub(crate) v4: usize,
    pub(crate) v6: usize,
}

impl PortCountsByIpFamily {
    pub(super) fn increment(&mut self, family: Family) {
        match family {
            Family::V4 => self.v4 += 1,
            Family::V6 => self.v6 += 1,
        }
    }

    fn replace(&mut self, old: Self, new: Self) {
        self.v4 = (self.v4 + new.v4).saturating_sub(old.v4);
        self.v6 = (self.v6 + new.v6).saturating_sub(old.v6);
    }
}

/// Counts of Service ports with a `Local` traffic policy whose endpoints are all on other nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct NoLocalEndpointsCounts {
    pub(crate) internal: PortCountsByIpFamily,
    pub(crate) external: PortCountsByIpFamily,
}

impl NoLocalEndpointsCounts {
    pub(super) fn replace(&mut self, old: Self, new: Self) {
        self.internal.replace(old.internal, new.internal);
        self.external.replace(old.external, new.external);
    }
}
