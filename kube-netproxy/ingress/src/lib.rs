//! Public crate: an ingress controller for Kubernetes Ingresses and Gateways, which proxies external HTTP, TLS, TCP and
//! UDP traffic to Services.
//!
//! # Start here
//! - [`IngressProxy`] watches a cluster, serves HTTP/1.1, HTTP/2 and TLS on listeners that the caller opened, and
//!   publishes its addresses in each Ingress's status.
//! - [`Config`] holds its settings. With [`Config::gateways`] it also implements the Gateway API.
//! - [`Peers`] lets several proxies serve one cluster.
//! - [`Routes`] maps a request to a [`Backend`] without a proxy, as a pure function of the API objects.
//!
//! ```no_run
//! # async fn example(client: kube::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use kube_netproxy_ingress::{Config, IngressProxy};
//! use tokio::net::TcpListener;
//! use tokio_util::sync::CancellationToken;
//!
//! let config = Config { addresses: vec!["192.0.2.1".parse()?], ..Config::default() };
//! let proxy = IngressProxy::new(client, config)?;
//! let (http, https) = (TcpListener::bind("[::]:80").await?, TcpListener::bind("[::]:443").await?);
//! proxy.run(Some(http), Some(https), CancellationToken::new()).await;
//! # Ok(())
//! # }
//! ```
//!
//! The repository's manual describes routing, host ownership, annotations and the limits
//! (`examples/docs/workloads/ingress.md`).
//!
//! # Access control
//! The proxy implements ingress-nginx's common annotations. One that restricts access is either enforced, or the
//! rules of its Ingress return 503 and an Event says why. A tenant cannot make the proxy connect to a pod that another
//! namespace's NetworkPolicies close to it: see [`Config::network_policies`] and [`Config::cluster_networks`].
//! With `CAP_NET_ADMIN` it tags its connections, so that `kube-netproxy` applies NetworkPolicies to it as to a pod.
//!
//! # Gateways
//! [`gateway_definitions`] returns the CRDs, for a cluster that lacks them. A Gateway is served if its class names
//! [`Config::controller`]. The HTTP and HTTPS listeners of all Gateways share the sockets that the caller opened, by
//! port. Among the Gateways of a namespace, a request goes to the listener with the most specific hostname.
//!
//! Other ports, and `TLS`, `TCP` and `UDP` listeners, need [`Config::gateway_endpoint`]; without it they get the
//! reason `PortUnavailable`. With it, a Gateway that requests no address also gets its own, the first in its status.
//! That is the address of a `LoadBalancer` Service `gateway-NAME-…` in the Gateway's namespace, whose endpoints are
//! additional sockets of this proxy.
//!
//! # Layers
//! The modules are private. Each uses only those above it in this table.
//!
//! | module | what belongs there |
//! |---|---|
//! | `config`, `error`, `metrics` | the caller's settings and [`Peers`], the error type, and Prometheus metrics |
//! | `protocol` | HTTP and TLS values, without I/O: parsing and normalizing hosts and paths, hop-by-hop headers, the client's address behind a trusted proxy, verifying a client certificate |
//! | `resources` | Kubernetes objects as they are stored: Ingress classes, the Gateway API's types, CRDs and ReferenceGrants, and recording Events |
//! | `backends` | resolving a Service to endpoints, their round-robin order, `ExternalName`, verifying an endpoint's certificate, and the addresses that a namespace may reach |
//! | `forwarding` | sending a request to a chosen backend: connection pools, retries, WebSockets, setting `X-Forwarded-*`, error responses, and counting connections and request rates |
//! | `annotations` | ingress-nginx's annotations, read and applied: authentication, source ranges, rewrites, redirects, CORS, affinity, canaries and nginx variables |
//! | `routing` | which rule and certificate a client gets: host ownership and aliases, TLS Secrets, Ingress path matching (`routes`), and the Gateway API's listeners, matches, filters and status conditions (`gateway`) |
//! | `server` | the client's side: accepting connections, the PROXY protocol, TLS and HTTP settings, the order of a request's checks, the access log, and relaying TLS, TCP and UDP |
//! | `controller` | [`IngressProxy`]: watches, the loop that rebuilds the routes, opening the sockets of Gateways, and all writes of statuses and Services |
//!
//! A request enters at `server`, gets its rule from `routing`, passes that rule's `annotations` or Gateway filters,
//! and leaves through `forwarding`.

mod annotations;
mod backends;
mod config;
mod controller;
mod error;
mod forwarding;
#[doc(hidden)]
pub mod internal;
mod metrics;
mod protocol;
mod resources;
mod routing;
mod server;
#[cfg(test)]
mod tests;

pub use backends::backend::Backend;
pub use config::{Config, Identity, Peer, Peers};
pub use controller::driver::IngressProxy;
pub use error::Error;
pub use metrics::Metrics;
pub use resources::crds::{definitions as gateway_definitions, gateway_class};
pub use routing::routes::Routes;

// Dependencies whose types appear in the API.
pub use {ipnet, k8s_openapi, kube, prometheus_client, rustls, tokio_util};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
