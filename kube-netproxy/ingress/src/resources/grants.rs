//! Evaluates ReferenceGrants for cross-namespace references.

use std::sync::Arc;

use super::gateway_api::{GROUP, GatewayApiObject, GatewayObjectReference, ReferenceGrantSpec};

/// The kind and namespace of the object that makes a reference.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReferenceSource<'a> {
    pub(crate) kind: &'a str,
    pub(crate) namespace: &'a str,
}

/// Whether a reference is allowed: always within a namespace, and across namespaces if a ReferenceGrant in
/// the target's namespace permits it.
pub(crate) fn is_reference_permitted(
    grants: &[Arc<GatewayApiObject<ReferenceGrantSpec>>],
    from: ReferenceSource<'_>,
    kind: &str,
    namespace: &str,
    name: &str,
) -> bool {
    let referrer = |other: &GatewayObjectReference| {
        other.group.as_deref() == Some(GROUP)
            && other.kind.as_deref() == Some(from.kind)
            && other.namespace.as_deref() == Some(from.namespace)
    };
    from.namespace == namespace
        || grants.iter().any(|grant| {
            grant.metadata.namespace.as_deref() == Some(namespace)
                && grant.spec.from.iter().any(referrer)
                && grant.spec.to.iter().any(|to| is_referent(to, kind, name))
        })
}

impl ReferenceGrantSpec {
    /// Whether the namespace `from` may use a Service as a backend indirectly: through an `ExternalName` Service
    /// or an EndpointSlice. All its Ingresses and routes share those, so a grant to any kind on that path counts.
    pub(crate) fn permits_backend(&self, from: &str, service: &str) -> bool {
        let is_referrer = |other: &GatewayObjectReference| {
            let kind = other.kind.as_deref().unwrap_or_default();
            let is_on_path = match other.group.as_deref().unwrap_or_default() {
                "" => kind == "Service",
                "discovery.k8s.io" => kind == "EndpointSlice",
                "networking.k8s.io" => kind == "Ingress",
                group => group == GROUP && kind.ends_with("Route"),
            };
            is_on_path && other.namespace.as_deref() == Some(from)
        };
        self.from.iter().any(is_referrer) && self.to.iter().any(|to| is_referent(to, "Service", service))
    }
}

fn is_referent(to: &GatewayObjectReference, kind: &str, name: &str) -> bool {
    let is_kind = to.group.as_deref().unwrap_or_default().is_empty() && to.kind.as_deref() == Some(kind);
    is_kind && (to.name.is_empty() || to.name == name)
}
