//! What load balancers and people ask about a service on this node.

use k8s_openapi::api::core::v1::ServiceSpec;

use crate::Family;

/// A Service's load balancer health check, which reports whether this node has local endpoints.
#[doc(alias = "healthCheckNodePort")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct HealthCheck {
    /// The `healthCheckNodePort`, served over HTTP.
    pub port: u16,
    /// Ready endpoints on this node.
    pub local_endpoints: usize,
}

impl HealthCheck {
    /// Only balancers whose traffic must not be sent on by a node ask.
    pub(super) fn of(spec: &ServiceSpec, local_endpoints: usize) -> Option<Self> {
        let asked = spec.type_.as_deref() == Some("LoadBalancer")
            && spec.external_traffic_policy.as_deref() == Some("Local");
        let port = spec.health_check_node_port.filter(|_| asked)?;
        let port = u16::try_from(port).ok().filter(|port| *port > 0)?;
        Some(Self { port, local_endpoints })
    }
}

/// Ports of services by family.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub(crate) v4: usize,
    pub(crate) v6: usize,
}

impl Count {
    pub(super) fn count(&mut self, family: Family, counts: bool) {
        match family {
            Family::V4 => self.v4 += usize::from(counts),
            Family::V6 => self.v6 += usize::from(counts),
        }
    }

    fn replace(&mut self, old: Self, new: Self) {
        self.v4 = (self.v4 + new.v4).saturating_sub(old.v4);
        self.v6 = (self.v6 + new.v6).saturating_sub(old.v6);
    }
}

/// Ports whose traffic has to stay on this node, where no endpoint is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Unserved {
    pub(crate) internal: Count,
    pub(crate) external: Count,
}

impl Unserved {
    pub(super) fn replace(&mut self, old: Self, new: Self) {
        self.internal.replace(old.internal, new.internal);
        self.external.replace(old.external, new.external);
    }
}
