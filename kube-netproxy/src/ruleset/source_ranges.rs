//! Frontends restricted by `loadBalancerSourceRanges`.

use std::sync::Arc;

use ipnet::IpNet;

use super::Frontend;

/// A frontend restricted to certain source CIDRs (`loadBalancerSourceRanges`).
///
/// Source ranges fail closed: the ruleset also has a frontend at the same address that drops all traffic,
/// which a dataplane without support for source ranges programs instead.
#[doc(alias = "loadBalancerSourceRanges")]
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SourceRangeFilter {
    /// The frontend for connections from the allowed sources.
    pub frontend: Arc<Frontend>,
    /// The allowed source CIDRs: sorted, non-overlapping, of the frontend's IP family.
    pub sources: Arc<[IpNet]>,
}

impl SourceRangeFilter {
    /// Restricts `frontend` to the given source CIDRs, which may overlap.
    pub(crate) fn new(frontend: Arc<Frontend>, sources: &[IpNet]) -> Self {
        let mut sources = IpNet::aggregate(&sources.to_vec());
        sources.sort_unstable();
        Self { frontend, sources: sources.into() }
    }
}
