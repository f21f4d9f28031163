//! Compiled Service rules, which a [`crate::Dataplane`] applies.

mod changes;
mod frontend;
mod guarded;
mod set;

pub use changes::{Change, Changes, Version};
pub use frontend::{Backend, Destination, Family, Frontend, FrontendKey, Masquerade, Protocol, Target};
pub use guarded::Guarded;
pub use set::{Ruleset, ServiceRules};
