//! Follows CRDs: serves the established ones, calls their conversion webhooks, and deletes the objects of deleted ones.
//!
//! A client that has written a CRD gets its response once the CRD is served or refused; it need not wait for a condition.

mod cleanup;
mod conversion;
mod driver;

pub(crate) use driver::start;
