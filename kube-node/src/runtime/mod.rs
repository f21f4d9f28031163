//! Implementations of the [`Runtime`](crate::seam::Runtime) trait.

#[cfg(feature = "embedded")]
pub mod embedded;
pub mod fake;
