//! The [seams](crate::seam) over somebody else's protocol.

pub mod cni;
pub mod cri;
#[cfg(feature = "logind")]
pub mod logind;
