//! Low-overhead histograms and labelled metric families for the request path.

pub mod family;
pub mod histogram;
