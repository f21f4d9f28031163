//! The API resources that the server serves, each with its own defaulting and validation.
//!
//! A [`Kind`] describes one resource: names, scope, verbs, subresources, schema, printer columns, selectable
//! fields and a [`Strategy`]. The generic rules (metadata, generation, the fields that a status update may
//! change) are methods of [`Kind`]; [`KindRules`] adds the kind's own, and the strategy the caller's.
//! [`Kinds`] is the table of all kinds, and [`Kinds::builtin`] holds Kubernetes' built-in kinds. Custom
//! resources use the same types.
//!
//! Order of calls for a write: [`kube_api_schema::schema::Definition::check`] → [`Kind::default`] → admission → [`Kind::prepare_create`]
//! (or `prepare_update`, `prepare_status_update`) → [`Kind::validate`] (or `validate_update`, `validate_status_update`) → store.

mod adapt;
mod approval;
mod builtin_kinds;
mod convert;
mod kind;
mod kind_rules;
mod lifecycle;
pub mod metadata;
mod resize;
mod rules;
mod runtime_config;
pub mod scale;
mod semantic;
pub mod service_needs;
mod strategy;
mod table;
mod typed;
mod update_target;
mod validate;

#[cfg(test)]
mod robustness;
#[cfg(test)]
mod round_trip;
#[cfg(test)]
mod tests;

pub use adapt::adapt;
pub use builtin_kinds::schema_of_subresource;
pub use kind::{CowStr, Kind, Scope, SelectableField, StorageKey, Subresource};
pub use kind_rules::{KindRules, NoRules};
pub use lifecycle::{Lifecycle, ScalePaths};
pub(crate) use strategy::NoHooks;
pub use strategy::Strategy;
pub use table::{GroupVersion, Kinds};
pub use update_target::ResourceOrSubresource;
