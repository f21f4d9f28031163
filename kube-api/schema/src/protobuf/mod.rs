//! The Kubernetes protobuf encoding, which standard clients use by default.
//!
//! Objects are JSON values here as everywhere else, with no type per kind. One encoder and one decoder are
//! driven by a table (`table`, `schemas/protobuf.txt`) that lists each field's number, type, JSON name and
//! zero-value handling. The output matches upstream's API server byte for byte, and decoding yields the JSON
//! that the same client would have sent. The table covers all supported Kubernetes versions: fields that it
//! lacks are dropped here, and fields that one version lacks are dropped by that version's schema.
//!
//! Stored objects are encoded straight from their JSON text (`item`, `transcode`), with the same result.

mod envelope;
mod field_order;
mod item;
mod list;
mod managed_fields;
mod read;
mod special;
mod table;
mod transcode;
mod unknown;
mod wire;
mod write;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod upstream_tests;

pub use envelope::{ApiVersionAliasFn, ProtobufError, decode, decode_as, encode};
pub use field_order::FieldOrder;
pub use item::{
    ProtobufEventEncoder, ProtobufItemEncoder, encode_stored, encode_watch_event, is_stored_secret,
};
pub use list::ProtobufListEncoder;
pub(crate) use managed_fields::decode_splitting_managed_fields;
pub use unknown::{unknown_field, unknown_json_field};

/// Returns whether this kind has a protobuf message.
pub fn supports_kind(api_version: &str, kind: &str) -> bool {
    table::message_for_kind(api_version, kind).is_some()
}
