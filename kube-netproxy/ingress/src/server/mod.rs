//! Accepts client connections, and takes each request through routing, access control and forwarding.
//!
//! | module | purpose |
//! |---|---|
//! | `forward` | the request handler, with the order of its checks and the access log |
//! | `tls_acceptor` | TLS termination |
//! | `client_connection` | an accepted connection |
//! | `relay` | the traffic of TLS, TCP and UDP routes |
//! | `connection` | the PROXY protocol, the handshake and HTTP on one connection |
//! | `listen` | the accept loop |

pub(crate) mod client_connection;
pub(crate) mod connection;
pub(crate) mod forward;
pub(crate) mod listen;
pub(crate) mod relay;
pub(crate) mod tls_acceptor;
