//! The last step of an answer: objects, which are JSON until here, in the format that the client asked for.
//!
//! JSON itself passes through as the bytes that it is. Ordinary answers are rewritten whole ([`answer()`]), pages of a collection item by
//! item while they are read (`list`), and changes once for all who watch in the same format ([`Frames`]).

mod answer;
mod format;
mod frames;
mod lengths;
mod list;

#[cfg(test)]
mod tests;

pub use answer::answer;
pub use format::Format;
pub use frames::Frames;
pub(crate) use lengths::Lengths;
pub use list::{Heading, list};
