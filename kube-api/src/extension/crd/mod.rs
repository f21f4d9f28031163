//! Watches CRDs: serves the established ones, calls their conversion webhooks, and deletes the custom
//! resources of terminating ones.
//!
//! The response to a CRD write is sent only once the CRD is served or rejected, so clients need not wait for
//! the `Established` condition.

mod cached;
mod cleanup;
mod conversion;
mod driver;

pub(crate) use driver::start;
