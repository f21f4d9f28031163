//! Compiled Service rules, which a [`crate::Dataplane`] applies.

mod changes;
mod frontend;
mod set;
mod source_ranges;

pub use changes::{Change, Changes, Version};
pub use frontend::{
    Backend, Destination, Family, Frontend, FrontendAction, FrontendKey, Masquerade, Protocol,
};
pub use set::{Ruleset, ServiceRules};
pub use source_ranges::SourceRangeFilter;
