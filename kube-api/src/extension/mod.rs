//! APIs that are added and removed at runtime: CRDs and aggregated APIs.

pub(crate) mod aggregate;
pub(crate) mod crd;
pub(crate) mod peer;
