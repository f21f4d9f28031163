//! Interners that deduplicate data common to many objects.
//!
//! Entries that no object uses any more are swept out, so memory is bounded by the live objects.

mod names;
mod sweep;
mod template;

pub use template::PodTemplate;

pub(crate) use names::NameInterner;
pub(crate) use template::{TemplateInterner, remove_token_volume};

/// The interners used while parsing a cluster's objects.
#[derive(Debug, Default)]
pub(crate) struct Interners {
    /// The interned pod templates.
    pub(crate) templates: TemplateInterner,
    /// The interned image and feature names of nodes.
    pub(crate) names: NameInterner,
}
