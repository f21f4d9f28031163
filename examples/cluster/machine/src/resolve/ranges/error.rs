//! The error of choosing a cluster's CIDRs.

/// The reason why a machine cannot use the CIDRs that it is given, or finds no free ones.
///
/// The two parts are separate fields because `cluster doctor` shows them apart.
#[derive(Debug, thiserror::Error)]
#[error("{problem}: {remedy}")]
pub(crate) struct CidrError {
    pub(crate) problem: String,
    pub(crate) remedy: String,
}
