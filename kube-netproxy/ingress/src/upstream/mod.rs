//! Connections to endpoints.
//!
//! hyper's own pool gives each connection a task, finds it by a parsed address, and names the endpoint as the authority in HTTP/2. Here a
//! request drives its connection itself (`link`), takes it from those of its own thread (`pool`), and keeps its body until an endpoint
//! has accepted it (`send`).

mod link;
mod pool;
mod send;
mod sent;
mod tls;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::TrySendError;

pub(crate) use pool::Pool;
pub(crate) use sent::Sent;

/// What may go wrong on the way.
pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;
/// An answer, or a failure with the request if nothing of it was written.
type Outcome = Result<Response<Incoming>, Box<TrySendError<Request<Sent>>>>;
