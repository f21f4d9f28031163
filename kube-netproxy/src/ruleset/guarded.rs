//! Frontends that only some sources may use.

use std::sync::Arc;

use ipnet::IpNet;

use super::Frontend;

/// A frontend that only some sources may use (`loadBalancerSourceRanges`).
///
/// This fails closed: a dataplane that ignores these finds a frontend at the same address that drops everything.
#[doc(alias = "loadBalancerSourceRanges")]
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Guarded {
    /// What happens to connections of those sources.
    pub frontend: Arc<Frontend>,
    /// The allowed source CIDRs: sorted, non-overlapping, of the frontend's IP family.
    pub sources: Arc<[IpNet]>,
}

impl Guarded {
    /// A frontend for these sources, which may overlap.
    #[must_use]
    pub fn new(frontend: Arc<Frontend>, sources: &[IpNet]) -> Self {
        let mut sources = IpNet::aggregate(&sources.to_vec());
        sources.sort_unstable();
        Self { frontend, sources: sources.into() }
    }
}
