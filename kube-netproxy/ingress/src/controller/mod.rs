//! Watches the cluster, installs new routes in the server, and writes to the API server.
//!
//! | module | purpose |
//! |---|---|
//! | `watches`, `cluster_state` | watches of single Secrets and ConfigMaps, and the informer caches |
//! | `writer` | statuses, and the Services and EndpointSlices of Gateways |
//! | `gateway_listeners` | the dedicated sockets of Gateways |
//! | `driver` | `IngressProxy` and its reconcile loop |

pub(crate) mod cluster_state;
pub(crate) mod driver;
pub(crate) mod gateway_listeners;
pub(crate) mod watches;
pub(crate) mod writer;
