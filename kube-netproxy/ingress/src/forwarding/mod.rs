//! Sends one request to a backend that is already chosen, and returns the response. Ingresses and Gateways share it.
//!
//! | module | purpose |
//! |---|---|
//! | `connection_limiter`, `client_limiter` | the limit on connections, and the request limits of each client |
//! | `upstream` | pooled connections to endpoints, retries and bodies |
//! | `tee`, `response` | bodies of mirrored requests, and responses to clients |
//! | `client_info` | the state of a client connection |
//! | `forwarded_headers` | the headers that describe the client |
//! | `upstream_request` | one proxied request |

pub(crate) mod client_info;
pub(crate) mod client_limiter;
pub(crate) mod connection_limiter;
pub(crate) mod forwarded_headers;
pub(crate) mod response;
pub(crate) mod tee;
pub(crate) mod upstream;
pub(crate) mod upstream_request;
