//! Evaluates ReferenceGrants for cross-namespace references.

use std::sync::Arc;

use super::gateway_api::{GROUP, GatewayApiObject, GatewayObjectReference, ReferenceGrantSpec};

/// The kind and namespace of the Gateway API object that makes a reference.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReferenceSource<'a> {
    pub(crate) kind: &'a str,
    pub(crate) namespace: &'a str,
}

/// Whether a reference to an object of the core group is allowed: always within a namespace, and across
/// namespaces if a ReferenceGrant in the target's namespace permits it.
pub(crate) fn is_reference_permitted(
    grants: &[Arc<GatewayApiObject<ReferenceGrantSpec>>],
    from: ReferenceSource<'_>,
    kind: &str,
    namespace: &str,
    name: &str,
) -> bool {
    if from.namespace == namespace {
        return true;
    }

    grants
        .iter()
        .filter(|grant| grant.metadata.namespace.as_deref() == Some(namespace))
        .any(|grant| grant.spec.grants_from(from) && grant.spec.grants_to(kind, name))
}

impl ReferenceGrantSpec {
    /// Whether the namespace `from` may use a Service as a backend indirectly: through an `ExternalName` Service
    /// or an EndpointSlice. All its Ingresses and routes share those, so a grant to any kind on that path counts.
    pub(crate) fn permits_backend(&self, from: &str, service: &str) -> bool {
        let lists_namespace = self
            .from
            .iter()
            .any(|entry| leads_to_backends(entry) && entry.namespace.as_deref() == Some(from));
        lists_namespace && self.grants_to("Service", service)
    }

    /// Whether an entry of `from` covers the referring object.
    fn grants_from(&self, source: ReferenceSource<'_>) -> bool {
        self.from.iter().any(|entry| {
            entry.group.as_deref() == Some(GROUP)
                && entry.kind.as_deref() == Some(source.kind)
                && entry.namespace.as_deref() == Some(source.namespace)
        })
    }

    /// Whether an entry of `to` covers an object of the core group.
    fn grants_to(&self, kind: &str, name: &str) -> bool {
        self.to.iter().any(|entry| {
            entry.is_core_group()
                && entry.kind.as_deref() == Some(kind)
                && (entry.name.is_empty() || entry.name == name)
        })
    }
}

/// Whether an entry of `from` names a kind through which requests get to a backend.
fn leads_to_backends(entry: &GatewayObjectReference) -> bool {
    let kind = entry.kind.as_deref().unwrap_or_default();
    match entry.group.as_deref().unwrap_or_default() {
        "" => kind == "Service",
        "discovery.k8s.io" => kind == "EndpointSlice",
        "networking.k8s.io" => kind == "Ingress",
        GROUP => kind.ends_with("Route"),
        _ => false,
    }
}
