//! Restricts the addresses that a namespace's objects can make the proxy connect to.
//!
//! The proxy runs in the node's network, and a node can reach its pods regardless of NetworkPolicies. The
//! proxy therefore evaluates the policies itself for tenant-chosen addresses, in `auth-url` and in manually
//! managed EndpointSlices.

mod address;
mod caches;
mod checker;
mod index;
mod policy;
#[cfg(test)]
mod tests;

pub(crate) use caches::DestinationInformers;
pub(crate) use checker::{BackendAddressAuthorizer, BackendAddressDenied};
