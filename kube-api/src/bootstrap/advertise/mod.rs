//! Publishes the API servers' addresses as the endpoints of the `kubernetes` Service.
//!
//! Several API servers may share one store, and any of them may crash. Each therefore holds a lease with its
//! address in the store, and periodically writes the addresses of all live leases to the Endpoints and the
//! EndpointSlice `default/kubernetes`. The leases use upstream's keys and encoding, so these servers and
//! upstream kube-apiservers discover each other on a shared etcd.
//!
//! [`plan`] computes the desired objects without I/O, [`leases`] tracks the live servers, and [`driver`]
//! reconciles every ten seconds.

mod driver;
mod leases;
mod plan;

pub(crate) use driver::{EndpointAdvertiser, unencrypted_store};
pub(crate) use kube_api_http::EndpointReconciler;
pub(crate) use leases::{decode_lease, hold_key};
