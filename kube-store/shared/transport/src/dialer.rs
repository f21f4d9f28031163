//! A replaceable way to open TCP connections.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::{fmt, io};

use futures::FutureExt;
use futures::future::BoxFuture;

use crate::Stream;

type DialFunction = dyn Fn(String, u16) -> BoxFuture<'static, io::Result<Stream>> + Send + Sync;

/// Opens connections to a host and port, like a `DialContext` function in Go. The default dials directly.
pub struct Dialer {
    /// The assertion keeps configurations that contain a dialer unwind safe.
    function: AssertUnwindSafe<Arc<DialFunction>>,
}

impl Dialer {
    /// Creates a dialer that calls `dial` with the host, which has no brackets, and the port.
    pub fn new<F>(dial: impl Fn(String, u16) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = io::Result<Stream>> + Send + 'static,
    {
        Self { function: AssertUnwindSafe(Arc::new(move |host, port| dial(host, port).boxed())) }
    }

    /// Opens a connection. Dropping the future cancels the attempt.
    pub fn dial(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<Stream>> {
        let AssertUnwindSafe(function) = &self.function;
        function(host.trim_matches(['[', ']']).to_owned(), port)
    }
}

impl Default for Dialer {
    fn default() -> Self {
        Self::new(|host, port| async move { Stream::connect(&host, port).await })
    }
}

impl Clone for Dialer {
    fn clone(&self) -> Self {
        let AssertUnwindSafe(function) = &self.function;
        Self { function: AssertUnwindSafe(Arc::clone(function)) }
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dialer").finish_non_exhaustive()
    }
}
