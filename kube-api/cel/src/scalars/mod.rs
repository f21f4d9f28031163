//! The Rust types behind the CEL values that contain no other values.
//!
//! - `text`: strings
//! - `timestamp`: timestamps and durations
//! - `semver`: semantic versions
//! - `url`: URLs
//! - `named_format`: the formats of the `format` library
//! - `authorizer`: authorization checks and decisions

pub(crate) mod authorizer;
pub(crate) mod named_format;
pub(crate) mod semver;
pub(crate) mod text;
pub(crate) mod timestamp;
pub(crate) mod url;
