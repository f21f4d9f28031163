//! An ingress controller for Kubernetes Ingresses and Gateways: proxies external HTTP, TLS, TCP and UDP traffic to
//! Services.
//!
//! [`Routes`] maps a request to a backend, as a pure function of the API objects. [`IngressProxy`] watches a cluster to
//! keep the routes up to date, serves HTTP/1.1, HTTP/2 and TLS on listeners that the caller opened, and publishes its
//! addresses in each Ingress's status. With [`Config::gateways`] it also implements the Gateway API.
//!
//! Rate limiting is not supported. Several proxies can serve one cluster as [`Peers`].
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
//! - An exact host takes precedence over a wildcard (`*.example.com`, matching one label), and a wildcard over a rule
//!   without a host. Then the longest path wins, and `Exact` wins over `Prefix`. `ImplementationSpecific` is treated as
//!   `Prefix`. If two Ingresses have the same rule, the older one wins.
//! - A default backend receives the requests for its Ingress's hosts that match no path. The default backend
//!   of an Ingress without hosts receives all remaining requests, except for the hosts of other namespaces. If there
//!   is none, the oldest one beside rules receives those for unknown hosts, unless its Ingress restricts access.
//! - An `ExternalName` Service may name a Service or a host outside the cluster, within the limits of [`Config::network_policies`].
//! - A host belongs to the namespace of the oldest Ingress or Gateway that names it. The owner's rules come first, and a
//!   newer object gets only the requests that they do not match. Other namespaces' wildcards, rules without a host,
//!   annotations and certificates do not apply to it. The loser gets a `HostConflict` event. The owner's annotation
//!   `cluster.local/share-hosts-with` lists namespaces, or `*`, whose Ingresses count as its own.
//! - Requests go directly to the endpoints, round-robin. If an endpoint is unreachable, the next one is tried. An
//!   idempotent request with at most 64 KiB of body also goes on if its endpoint fails or times out, to three at most.
//! - A request with a malformed host or path gets 400.
//! - A port with `appProtocol: kubernetes.io/h2c` is proxied over HTTP/2, as gRPC requires. WebSockets are proxied;
//!   `CONNECT` and upgrades to HTTP/2 are not.
//! - The proxy sets ingress-nginx's `X-Forwarded-*` headers, and believes only those of [`Config::trusted_proxies`].
//! - Until the routes are loaded, a connection waits for up to 10 s and then gets 503, never 404.
//! - If a Secret becomes invalid, the previous certificate stays in use. Established connections keep theirs.
//! - 404: no rule matches. 503: the Service has no endpoints. 502: no endpoint is reachable. 504: the response timed
//!   out.
//! - A connection stays on one thread if [`IngressProxy::with_runtimes`] is given single-threaded runtimes. A request then takes
//!   less system CPU time than on a work-stealing runtime.
//!
//! # Annotations
//! - Supported: ingress-nginx's `auth-type: basic` with `auth-secret`, `auth-secret-type` and `auth-realm`;
//!   `allowlist-source-range`, `whitelist-source-range`, `denylist-source-range` and `satisfy`; `auth-url` with `auth-signin`,
//!   `auth-method` and `auth-response-headers`; and `ssl-redirect` and `force-ssl-redirect` of any controller.
//! - Also supported: ingress-nginx's annotations for regular expressions, rewrites, redirects, body size,
//!   timeouts, the backend protocol, CORS and cookie affinity. An annotation with an invalid value is
//!   reported and has no effect.
//! - A rule for `/.well-known/acme-challenge` is exempt from authentication and from the redirect to HTTPS.
//! - An Ingress with any other access-control annotation of a known controller (client certificates,
//!   middlewares, plugins, snippets), or with an invalid one, fails closed: its rules still match and
//!   return 503.
//! - A path that a backend might normalize to a protected one (`//admin`, `/x/../admin`, `/%61dmin`) must pass that
//!   path's access control too.
//! - The access control of an `ImplementationSpecific` path covers every path that begins with it: `/admin.php` for
//!   `/admin`.
//! - `auth-url` cannot reach loopback or link-local addresses, and on a node can reach only the proxy's own
//!   ports. See also [`Config::network_policies`] and [`Config::cluster_networks`].
//! - Events report unsupported, invalid and ignored annotations, and missing Services and Secrets.
//!
//! # Gateways
//! - Supported kinds: GatewayClass, Gateway, HTTPRoute, GRPCRoute, TLSRoute, TCPRoute, UDPRoute, BackendTLSPolicy (v1)
//!   and ReferenceGrant (v1beta1). [`gateway_definitions`] returns their CRDs, for a cluster that lacks them.
//! - A Gateway is served if its class names [`Config::controller`] and neither has parameters. The class's status lists
//!   the supported features.
//! - The HTTP and HTTPS listeners of all Gateways share the sockets that the caller opened, by port, and hosts are owned
//!   there as above. Among the Gateways of a namespace, a request goes to the listener with the most specific hostname.
//! - With [`Config::gateway_endpoint`], a Gateway that requests no address also gets a dedicated one, the first in its
//!   status, where only its own routes apply and any port is allowed. It is the address of a `LoadBalancer` Service
//!   `gateway-NAME-…` in the Gateway's namespace, whose endpoints are additional sockets of this proxy, at most 512 in
//!   total. Without that setting, listeners on other ports get the reason `PortUnavailable`, as do `TLS`, `TCP` and
//!   `UDP` listeners.
//! - A request gets 421 if its host belongs to another listener than the server name of its TLS connection.
//! - Of several TCPRoutes or UDPRoutes on a listener, or TLSRoutes for a hostname, the oldest gets the traffic.
//! - A backend whose BackendTLSPolicy is invalid, or whose certificate does not satisfy it, gets no request: 502.
//! - Values match exactly or by regular expression, paths also by prefix. An expression must match the whole value,
//!   runs in linear time and may use at most 256 KiB. A rule with an invalid expression is dropped, which the route's
//!   status reports.
//! - A rule with an unsupported filter, such as `ExtensionRef`, returns 500, as do a route with an access-control
//!   annotation and a listener that requires client certificates. Their status gives the reason.
//! - A mirrored request is abandoned if it falls behind, and at most 1024 are in flight.
//! - Retries, session persistence, ListenerSets, TLS options and client certificates are refused in the status. An
//!   HTTPRoute and a GRPCRoute that share a hostname do not conflict: their rules are merged.
//!
//! | module | purpose |
//! |---|---|
//! | `routes`, `backend` | routing of Ingress requests to endpoints |
//! | `ownership` | ownership of hosts by namespaces |
//! | `destinations` | restrictions on the addresses that a namespace can make the proxy connect to |
//! | `access`, `problems` | access control, and the Events of an Ingress |
//! | `tuning` | ingress-nginx annotations other than access control |
//! | `peers` | running several proxy replicas in one cluster |
//! | `secrets`, `certificates` | TLS Secrets, and certificates by host |
//! | `forward`, `request_target`, `upstream_request`, `headers` | proxying one request |
//! | `listen`, `gateway_listeners`, `connection`, `client_info` | listeners and client connections |
//! | `upstream` | connections to endpoints |
//! | `gateway` | the Gateway API: compiling objects to rules, and executing the rules |
//! | `relay` | TLS, TCP and UDP routes |
//! | `metrics` | Prometheus metrics |
//! | `cluster_state`, `watches`, `driver`, `writer` | cached cluster state, the watch loop, and API writes |

mod access;
mod backend;
mod certificates;
mod client_info;
mod cluster_state;
mod config;
mod connection;
mod destinations;
mod driver;
mod forward;
mod gateway;
mod gateway_listeners;
mod headers;
mod listen;
mod metrics;
mod ownership;
mod peers;
mod problems;
mod relay;
mod request_target;
mod routes;
mod secrets;
#[cfg(test)]
mod tests;
mod tls_acceptor;
mod tuning;
mod upstream;
mod upstream_request;
mod watches;
mod writer;

pub use backend::Backend;
pub use certificates::Identity;
pub use config::{Config, Error};
pub use driver::IngressProxy;
#[doc(hidden)]
pub use gateway::REVISION_ANNOTATION as GATEWAY_CRD_REVISION_ANNOTATION;
pub use gateway::{definitions as gateway_definitions, gateway_class};
pub use metrics::Metrics;
pub use peers::{Peer, Peers};
pub use routes::{Routes, ServiceWithSlices};

// Dependencies whose types appear in the API.
pub use {ipnet, k8s_openapi, kube, prometheus_client, rustls, tokio_util};

#[doc(hidden)]
#[deprecated(note = "renamed to `ServiceWithSlices`")]
pub type Found = ServiceWithSlices;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
