//! Where the objects of a namespace may send the proxy.
//!
//! The proxy has the node's network, and a node reaches its pods whatever their NetworkPolicies say. So it checks the addresses that
//! tenants choose, in `auth-url` and in hand-written EndpointSlices, against the policies itself.

mod address;
mod caches;
mod checker;
mod index;
mod policy;
#[cfg(test)]
mod tests;

pub(crate) use caches::Caches;
pub(crate) use checker::{Destinations, Refused};
