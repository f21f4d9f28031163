//! Starts a machine's components in order, and restarts or stops them.

mod demo_app;
pub(crate) mod join;
pub(crate) mod lifecycle;
mod rootless_entry;
mod self_check;
pub(crate) mod start;
mod summary;
mod worker;
