//! Serves Kubernetes Ingresses and Gateways: HTTP and HTTPS from outside to Services.
//!
//! [`Routes`] says which backend a request goes to, a pure function of the objects. [`IngressProxy`] keeps them
//! up to date from a cluster, speaks HTTP/1.1, HTTP/2 and TLS on sockets that the caller opened, and tells in
//! each Ingress's status where it answers. With [`Config::gateways`] it does the same for the Gateway API.
//!
//! For Ingresses it does not rewrite paths, which routes of Gateways do, and it does not limit rates.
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
//! # Rules
//! - An Ingress is served if its class names [`Config::controller`]; one without a class only with
//!   [`Config::classless`].
//! - A host counts more than a wildcard (`*.example.com`, for one label), and that more than a rule without a
//!   host. Then the longest path counts most, and `Exact` more than `Prefix`. `ImplementationSpecific` is
//!   `Prefix`. Of two Ingresses with the same rule the older one has it.
//! - A default backend gets what no path of its Ingress's hosts takes; that of an Ingress without hosts,
//!   everything that is left.
//! - Requests go to the endpoints themselves, in turn. One that finds nobody there goes to the next. One that
//!   meets a kept connection as it closes is sent again, if it has no body and its method is idempotent.
//! - A port with the `appProtocol` `kubernetes.io/h2c` is spoken to in HTTP/2, as gRPC needs. WebSockets pass
//!   through; `CONNECT` and upgrades to HTTP/2 do not.
//! - `X-Forwarded-For`, `-Host` and `-Proto` say what was seen here; what a client says of itself in them is
//!   dropped.
//! - A Secret that makes no sense leaves the certificate as it was. Connections that exist keep theirs.
//! - 404: no rule takes it. 503: the Service has no endpoints. 502: none can be reached. 504: no answer in
//!   time.
//! - A connection stays on one thread if [`IngressProxy::on`] names runtimes that have one each. A request then
//!   takes less of the kernel's time than where threads take work from each other.
//!
//! # Annotations
//! - Honoured are ingress-nginx's `auth-type: basic` with `auth-secret`, `auth-secret-type` and `auth-realm`;
//!   `allowlist-source-range`, `whitelist-source-range`, `denylist-source-range` and `satisfy`; and `ssl-redirect`
//!   and `force-ssl-redirect` of any controller.
//! - An Ingress with another access annotation of a known controller (client certificates, external authentication,
//!   middlewares, plugins, snippets), or with one that is invalid, keeps its rules and answers 503 to them.
//! - A path that a backend may take for a guarded one (`//admin`, `/x/../admin`, `/%61dmin`) has to pass that guard too.
//! - Events name these annotations, those that are ignored, and Services and Secrets that are missing.
//!
//! # Gateways
//! - GatewayClass, Gateway, HTTPRoute, GRPCRoute (v1) and ReferenceGrant (v1beta1). [`gateway_definitions`] are
//!   their definitions, for a cluster that has none.
//! - A Gateway is served if its class names [`Config::controller`], and neither has parameters. Its listeners
//!   speak `HTTP` or `HTTPS`; others are told `UnsupportedProtocol`.
//! - All Gateways share the sockets that the caller opened, with those listeners that name their ports. A request
//!   belongs to the listener with the most special hostname; what no route of it takes is for Ingresses.
//! - With [`Config::gateway_endpoint`] a Gateway that names no address also gets one of its own, the first in its
//!   status, where only its routes count and any port will do. That is the address of a Service `gateway-NAME-…`
//!   of type `LoadBalancer` beside it, which leads to further sockets of this proxy, 512 at most in all. Without
//!   it, listeners on other ports are told `PortUnavailable`.
//! - Values match exactly or by regular expression, paths also by prefix. An expression has to match the
//!   whole value, and takes linear time and 256 KiB at most. A rule with one that makes no sense is dropped,
//!   and the route says so.
//! - A rule with an unsupported filter, as `ExtensionRef`, answers 500, and so do a route with an access annotation
//!   and a listener that asks for client certificates. Their status says why.
//! - Of a mirrored request the copy is given up where it falls behind, and no more than 1024 are under way.
//! - Rules for retries, session persistence, policies, TLS to endpoints and TLS that passes through are not served. That
//!   an HTTPRoute and a GRPCRoute share a hostname is no conflict here: their rules count together.
//!
//! | module | what it is |
//! |---|---|
//! | `routes`, `backend` | which endpoints a request goes to |
//! | `access`, `problems` | who may use an Ingress, and what its owner is told |
//! | `secrets`, `certificates` | Secrets, by host |
//! | `forward`, `errand`, `head` | one request |
//! | `listen`, `doors`, `conversation`, `visitor` | sockets, and connections of clients |
//! | `upstream` | connections to endpoints |
//! | `gateway` | the Gateway API: from objects to rules, and what a rule does |
//! | `metrics` | what is counted |
//! | `world`, `driver`, `writer` | from a cluster to all that, and back |

mod access;
mod backend;
mod certificates;
mod config;
mod conversation;
mod doors;
mod driver;
mod errand;
mod forward;
mod gateway;
mod head;
mod listen;
mod metrics;
mod problems;
mod routes;
mod secrets;
#[cfg(test)]
mod tests;
mod upstream;
mod visitor;
mod world;
mod writer;

pub use backend::Backend;
pub use certificates::Identity;
pub use config::{Config, Error};
pub use driver::IngressProxy;
pub use gateway::{definitions as gateway_definitions, gateway_class};
pub use metrics::Metrics;
pub use routes::{Found, Routes};
