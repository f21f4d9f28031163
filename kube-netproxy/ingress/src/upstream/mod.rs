//! Pooled connections to backend endpoints.
//!
//! hyper's own pool spawns a task per connection, looks connections up by parsed URI, and uses the endpoint
//! as the HTTP/2 authority. Here a request drives its connection itself (`http1`), takes it from its own
//! thread's pool (`pool`), and keeps its body until an endpoint has accepted it (`send`).

mod body;
mod http1;
mod pool;
mod send;
mod stream;
mod tls;
mod tunnel;
mod validation;

use http::Response;
use http_body_util::Either;
use hyper::body::Incoming;

pub(crate) use body::UpstreamBody;
pub(crate) use pool::ConnectionPool;
pub(crate) use stream::BoxStream;
pub(crate) use tunnel::tunnel;
pub(crate) use validation::{CaBundle, ServerValidation, TrustedCas};

/// A type-erased error from a connection or a body.
pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;
/// The body of a response from an HTTP/1.1 or an HTTP/2 endpoint.
pub(crate) type ResponseBody = Either<http1::Http1Body, Incoming>;
/// An endpoint's response.
pub(crate) type UpstreamResponse = Response<ResponseBody>;
