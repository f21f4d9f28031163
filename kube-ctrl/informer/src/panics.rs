//! Confines a panic to the object that caused it. The object stays in the cluster, so a task or process that ended
//! with the panic would meet it again after every restart.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::ReadError;

/// Returns the text of a panic.
pub fn message(panic: &(dyn Any + Send)) -> &str {
    if let Some(text) = panic.downcast_ref::<String>() {
        return text;
    }
    panic.downcast_ref::<&str>().copied().unwrap_or("no message")
}

/// Runs a decoder, and returns its panic as an error.
pub(crate) fn catch_in_decoder<T>(decode: impl FnOnce() -> Result<T, ReadError>) -> Result<T, ReadError> {
    match catch_unwind(AssertUnwindSafe(decode)) {
        Ok(decoded) => decoded,
        Err(panic) => Err(format!("the decoder panicked: {}", message(&*panic)).into()),
    }
}

/// Runs a handler or an index function, and returns the default if it panics.
pub(crate) fn catch_in_callback<T: Default>(callback: impl FnOnce() -> T) -> T {
    catch_unwind(AssertUnwindSafe(callback)).unwrap_or_else(|panic| {
        tracing::error!(panic = message(&*panic), "an informer's callback panicked, skipping the object");
        T::default()
    })
}
