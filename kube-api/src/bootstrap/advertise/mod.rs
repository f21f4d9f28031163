//! Where the servers of a cluster are: what the Service `kubernetes` leads to.
//!
//! Several servers may work over one store, and any of them may go without a word. So each keeps a lease there that says where it is, and
//! whoever looks next writes the addresses of all live leases into the Endpoints and the EndpointSlice `default/kubernetes`. Leases have the
//! keys and bytes of stock servers, so that servers of both kinds count each other over one etcd.
//!
//! [`plan`] says from values what the objects should be, [`leases`] who is there, and [`driver`] does the rest every ten seconds.

mod driver;
mod leases;
mod plan;
mod reconciler;

pub(crate) use driver::Advertiser;
pub use reconciler::EndpointReconciler;
