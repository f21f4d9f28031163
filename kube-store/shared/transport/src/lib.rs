//! Internal crate, without a stable API: the connections of every component, and the keys that secure them.
//!
//! Outbound connections behave like those of Go's clients: they honour `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`,
//! and accept the certificates that Go accepts, such as a self-signed one that is explicitly trusted.
//!
//! The crate sends no requests and does not read the proxy environment variables itself: the binary passes them in.
//!
//! ```
//! use kube_shared_transport::Proxies;
//!
//! let proxies = Proxies::from_variables(|name| match name {
//!     "HTTPS_PROXY" => Some("proxy.example:3128".to_owned()),
//!     "NO_PROXY" => Some("10.0.0.0/8,.corp.example".to_owned()),
//!     _ => None,
//! });
//! assert!(proxies.for_https("ghcr.io", 443)?.is_some());
//! assert!(proxies.for_https("registry.corp.example", 443)?.is_none());
//! # Ok::<_, std::io::Error>(())
//! ```
//!
//! # Start here
//! | item | purpose |
//! |---|---|
//! | [`connect`] | a TCP connection to the first address of a host that answers (Happy Eyeballs) |
//! | [`Dialer`] | a replaceable function that opens connections |
//! | [`Proxies`] | selects the proxy for a host, if any |
//! | [`Proxy`] | one proxy (`http`, `https`, `socks5`), and tunnels through it |
//! | [`Stream`] | a direct or proxied connection; also usable with hyper's pooling client |
//! | [`Verifier`] | verifies servers' and clients' certificates for rustls |
//! | [`crypto_provider`], [`accept_tls`] | the cryptography of all TLS, and inbound handshakes |
//! | [`jwt`] | keys that sign and verify JSON Web Tokens |
//!
//! # Map
//! The layers, lowest first. Each uses only earlier ones.
//!
//! | layer | what belongs there |
//! |---|---|
//! | `open_files` | the limit on the sockets of this process |
//! | `provider`, `key_exchange`, `jwt` | cryptography |
//! | `happy_eyeballs`, `host_network` | TCP connections, also from another network namespace |
//! | `leaf`, `ecdsa`, `trust_store`, `verifier`, `client_verifier` | certificate verification |
//! | `record_tracker`, `tls`, `stream`, `authority` | established connections, and the rewriting of HTTP/2's `:authority` |
//! | `no_proxy`, `proxy`, `proxies` | tunnels through a proxy, and the choice of one |
//! | `dialer`, `grpc` | replaceable dialers, and gRPC channels over them |

mod authority;
mod client_verifier;
mod dialer;
mod ecdsa;
#[cfg(feature = "grpc")]
pub mod grpc;
mod happy_eyeballs;
pub mod host_network;
pub mod jwt;
mod key_exchange;
mod leaf;
mod no_proxy;
mod open_files;
mod provider;
mod proxies;
mod proxy;
mod record_tracker;
mod stream;
mod tls;
mod trust_store;
mod verifier;

pub use authority::AuthorityRewriter;
pub use client_verifier::ClientVerifier;
pub use dialer::Dialer;
pub use happy_eyeballs::{connect, connect_with};
pub use key_exchange::accept_tls;
pub use open_files::open_file_limit;
pub use provider::crypto_provider;
pub use proxies::Proxies;
pub use proxy::{Proxy, http_connect};
pub use stream::Stream;
pub use tls::TlsStream;
pub use verifier::Verifier;
