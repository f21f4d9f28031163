//! Restricts the addresses that a namespace's objects can make the proxy connect to.
//!
//! All namespaces share the proxy, so a NetworkPolicy that admits it would admit each of them. The proxy
//! therefore evaluates the policies itself for tenant-chosen addresses, in `auth-url`, in `ExternalName`
//! Services and in manually managed EndpointSlices.
//!
//! A backend or mirror reaches a pod of another namespace only if that pod's policies, or a ReferenceGrant,
//! admit the namespace that configured it. For `auth-url` it is enough that the policies admit the proxy,
//! because many namespaces share one authentication server.

mod address;
mod caches;
mod checker;
mod index;
mod networks;
mod pods;
mod policy;
#[cfg(test)]
mod tests;

pub(crate) use caches::DestinationInformers;
pub(crate) use checker::{BackendAddressAuthorizer, BackendAddressDenied};
pub(crate) use index::{endpoint_ips, service_ips};
pub(crate) use networks::decode_node_networks;
pub(crate) use pods::PodWatch;
