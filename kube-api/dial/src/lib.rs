//! Outbound connections as Go's clients make them: through the proxy that `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` name, and to
//! servers whose self-signed certificate is trusted.
//!
//! It sends no requests and does not read the proxy variables itself: a binary hands them in.
//!
//! ```
//! use kube_api_dial::Proxies;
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
//! | type | what it is |
//! |---|---|
//! | [`Proxies`] | which proxy, if any, leads to a host |
//! | [`Proxy`] | one proxy (`http`, `https`, `socks5`), and tunnels through it |
//! | [`Stream`] | a connection, however it was made; also for hyper's pooling client |
//! | [`Verifier`] | verifies servers' certificates for rustls |

mod no_proxy;
mod proxies;
mod proxy;
mod stream;
mod verifier;

pub use proxies::Proxies;
pub use proxy::Proxy;
pub use stream::Stream;
pub use verifier::Verifier;
