//! The JSON documents of the OCI image spec and their Docker equivalents, reduced to the fields that the
//! runtime uses.
//!
//! An [`ImageIndex`] lists one [`ImageManifest`] for each platform. A manifest refers to its layers and to an
//! [`ImageConfigFile`], each by a [`Descriptor`]. All of them are untrusted, so they are decoded within limits.

mod complexity;
mod config_file;
mod json;
mod manifest;
mod platform;

pub(super) use self::complexity::check_complexity;
pub(super) use self::config_file::{ImageConfigFile, foreign_platform};
pub(super) use self::json::decode;
pub(super) use self::manifest::{Descriptor, ImageIndex, ImageManifest, ManifestOrIndex, RawManifest};
pub(super) use self::platform::architecture;

/// The maximum nesting depth of image indexes.
pub(super) const MAX_INDEX_DEPTH: usize = 4;
/// The maximum size of a manifest or image config, in bytes.
pub(super) const MAX_DOCUMENT_BYTES: u64 = 4 << 20;
