//! Compiles Ingresses and Gateways to routing tables, and finds the rule and the certificate for a client.
//!
//! | module | purpose |
//! |---|---|
//! | `ownership` | ownership of hosts by namespaces, and aliases of hosts |
//! | `certificates`, `secrets` | certificates by host, and TLS Secrets |
//! | `shares` | which Ingresses fit into the memory limit of their namespace |
//! | `routes` | the routes of Ingresses |
//! | `gateway` | the routes, filters and statuses of the Gateway API |
//! | `route_match` | the Ingress or Gateway rule for a request |

pub(crate) mod certificates;
pub(crate) mod gateway;
pub(crate) mod ownership;
pub(crate) mod route_match;
pub(crate) mod routes;
pub(crate) mod secrets;
pub(crate) mod shares;
