//! The volumes of pods, and the CSI protocol.

pub mod csi;
pub(crate) mod volumes;
