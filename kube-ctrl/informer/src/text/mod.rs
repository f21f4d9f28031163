//! Inspects and filters an object's raw JSON without decoding it, which would cost ten times as much.

mod brackets;
mod head;
mod projection;
mod scan;
#[cfg(test)]
mod tests;

pub use head::ObjectIdentity;
pub use projection::JsonProjection;
pub(crate) use scan::JsonScanner;
pub use scan::raw_member;
