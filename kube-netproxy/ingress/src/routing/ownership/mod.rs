//! Determines which namespace owns a host on the sockets that all Ingresses and Gateways share.
//!
//! The most specific name that matches a host applies, and it belongs to the oldest object that claims it.
//! The owner's rules come first, so a newer object gets only the requests that they do not match. Wildcards,
//! rules without a host and certificates of other namespaces do not apply.
//!
//! An owner can share a host with other namespaces, its *guests*, whose Ingresses then count as its own.

mod aliases;
mod claim;
mod conflicts;
mod owners;
#[cfg(test)]
mod tests;

pub(crate) use aliases::{AliasKind, HostAlias};
pub(crate) use claim::{
    HostClaim, HostClaimCertificate, HostClaimSource, HostClaimant, SHARE_HOSTS_ANNOTATION, ingress_claims,
};
pub(crate) use owners::{HostOwners, MergedIngressNamespaces, NamespaceRouteSet};
