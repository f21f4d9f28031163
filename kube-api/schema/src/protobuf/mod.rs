//! Kubernetes' protobuf, which stock clients speak unless told otherwise.
//!
//! Objects are JSON values everywhere else, and there is no type per kind here either: one writer and one reader go by a table
//! (`table`, `schemas/protobuf.txt`) that says of each message which number, type and JSON name a field has, and what becomes
//! of zeros. What is written is what upstream's server writes, byte for byte; what is read is the JSON that the same client would have
//! sent. The table has the fields of all levels: those that it does not know are dropped here, and those that a level lacks by its schema.

mod envelope;
mod list;
mod read;
mod special;
mod table;
mod unknown;
mod wire;
mod write;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod upstream_tests;

pub use envelope::{Alias, decode, decode_as, encode, event};
pub use list::List;
pub use unknown::{unknown_field, unknown_key};

/// Whether objects of this kind can be written.
pub fn knows(api_version: &str, kind: &str) -> bool {
    table::kind(api_version, kind).is_some()
}
