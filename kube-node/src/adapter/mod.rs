//! Implementations of the [pluggable interfaces](crate::seam) over external protocols: CRI, CNI and logind.

pub mod cni;
pub mod cri;
#[cfg(feature = "logind")]
pub mod logind;
