//! What can be had of an object's JSON without decoding it, which costs ten times as much.

mod brackets;
mod head;
mod scan;
mod sieve;
#[cfg(test)]
mod tests;

pub use head::Head;
pub(crate) use scan::Scan;
pub use sieve::Sieve;
