//! Pooled connections to backend endpoints.
//!
//! hyper's own pool spawns a task per connection, looks connections up by parsed URI, and uses the endpoint
//! as the HTTP/2 authority. Here a request drives its connection itself (`http1`), takes it from its own
//! thread's pool (`pool`), and keeps its body until an endpoint has accepted it (`send`).

mod body;
mod error;
mod framing;
mod http1;
mod http2;
mod lenient_stream;
mod limiter;
mod pool;
mod send;
mod socket;
mod stream;
mod throttle;
mod tls;
mod tunnel;
mod upload;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::TrySendError;

pub(crate) use body::{ResponseBody, UpstreamBody};
pub(crate) use error::UpstreamError;
pub(crate) use pool::ConnectionPool;
pub(crate) use socket::{connect_udp, limit_unsent_data};
pub(crate) use stream::BoxStream;
pub(crate) use throttle::BandwidthLimit;
pub(crate) use tunnel::tunnel;

/// A type-erased error from a connection or a body.
pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;
/// A response, or an error that returns the request if none of it was written.
type UpstreamSendResult = Result<Response<Incoming>, Box<TrySendError<Request<UpstreamBody>>>>;
/// An endpoint's response.
pub(crate) type UpstreamResponse = Response<ResponseBody>;
