//! The seam through which the proxy learns that NetworkPolicies keep it from an endpoint.

use std::fmt::Debug;
use std::net::SocketAddr;

use futures::stream::BoxStream;

/// Explains the verdicts of whatever enforces NetworkPolicies on the proxy's connections. The proxy only reports them,
/// as an Event of the Ingress or route.
pub trait PolicyCheck: Debug + Send + Sync {
    /// Returns the cause and the remedy if the proxy may not connect to `endpoint` over `protocol`, which is `TCP` or
    /// `UDP`. It is called for each endpoint whenever the routes are rebuilt, and must not block.
    fn denial(&self, endpoint: SocketAddr, protocol: &str) -> Option<String>;

    /// Returns a stream that yields whenever an answer of [`denial`](Self::denial) may have changed.
    fn changes(&self) -> BoxStream<'static, ()>;
}
