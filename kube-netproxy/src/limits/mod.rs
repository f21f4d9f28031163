//! Keeps one namespace or client from taking what the others need.

mod machine;
mod reporter;
mod shares;

pub(crate) use kube_shared_transport::open_file_limit;
pub(crate) use machine::memory_share;
pub(crate) use reporter::{LimitReporter, Rejection};
pub(crate) use shares::NamespaceShares;
