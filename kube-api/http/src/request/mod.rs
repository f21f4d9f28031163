//! Request parsing: the URL path, query parameters and accepted media types.

mod accept;
mod info;
mod list;
mod query;
mod write;

#[cfg(test)]
mod tests;

pub use info::{RequestInfo, Verb};

pub use accept::{
    NegotiatedEncoding, ObjectRepresentation, SupportedEncodings, accepts_gzip, error_format,
    preferred_media_type, wants_pretty,
};
pub use list::{ListOptions, ResourceVersionMatch};
pub use query::QueryParams;
pub use write::{AdmissionOptions, DeleteOptions, WriteOptions};
