//! Histograms and labelled families that cost little on the request path.

pub mod family;
pub mod spread;
