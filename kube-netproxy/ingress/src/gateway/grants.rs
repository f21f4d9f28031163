//! Evaluates ReferenceGrants for cross-namespace references.

use std::sync::Arc;

use super::objects::{GROUP, GatewayApiObject, GatewayObjectReference, ReferenceGrantSpec};

/// The kind and namespace of the object that makes a reference.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReferenceSource<'a> {
    pub(super) kind: &'a str,
    pub(super) namespace: &'a str,
}

/// Whether a reference is allowed: always within a namespace, and across namespaces if a ReferenceGrant in
/// the target's namespace permits it.
pub(super) fn is_reference_permitted(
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
    let referent = |other: &GatewayObjectReference| {
        let is_kind =
            other.group.as_deref().unwrap_or_default().is_empty() && other.kind.as_deref() == Some(kind);
        is_kind && (other.name.is_empty() || other.name == name)
    };
    from.namespace == namespace
        || grants.iter().any(|grant| {
            grant.metadata.namespace.as_deref() == Some(namespace)
                && grant.spec.from.iter().any(referrer)
                && grant.spec.to.iter().any(referent)
        })
}
