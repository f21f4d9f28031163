//! Interners that deduplicate data common to many objects.
//!
//! Interned entries that no object uses any more are periodically dropped, so memory is bounded by the live
//! objects.

mod names;
mod sweep;
mod template;

pub use template::PodTemplate;

pub(crate) use names::NameInterner;
pub(crate) use names::normalized_image;
pub(crate) use template::TemplateInterner;
pub(crate) use template::remove_token_volume;

/// The interners used while parsing a cluster's objects.
#[derive(Debug, Default)]
pub struct Interners {
    /// The interner for the spec and metadata that the pods of one workload share.
    pub(crate) templates: TemplateInterner,
    /// The interned image and feature names of nodes.
    pub(crate) names: NameInterner,
}
