//! The APIs that the kubelet serves, and the resource usage that they report.

pub(crate) mod podresources;
pub(crate) mod podsapi;
pub mod server;
pub(crate) mod stats;
