//! APIs that come and go while the server runs: CRDs and aggregated APIs.

pub(crate) mod aggregate;
pub(crate) mod crd;
