//! The Kubernetes objects that the proxy reads and writes, before they are compiled to routes.
//!
//! | module | purpose |
//! |---|---|
//! | `service`, `ingress` | a Service's ports, and an Ingress's rules and TLS entries |
//! | `ingress_class` | the Ingresses that this proxy serves |
//! | `gateway_api`, `crds`, `grants` | the Gateway API: its types, its CRDs, and ReferenceGrants |
//! | `events` | warning Events |

pub(crate) mod crds;
pub(crate) mod events;
pub(crate) mod gateway_api;
pub(crate) mod grants;
pub(crate) mod ingress;
pub(crate) mod ingress_class;
pub(crate) mod service;
