//! The API resources that the server serves, each with its own defaulting and validation.
//!
//! A [`Kind`] describes one resource: names, scope, verbs, subresources, schema, printer columns, selectable
//! fields and a [`Strategy`]. The generic rules (metadata, generation, the fields that a status update may
//! change) are methods of [`Kind`]; the strategy adds the kind's own rules and its [`Lifecycle`] options.
//! [`Kinds`] is the table of all kinds, and [`Kinds::builtin`] holds Kubernetes' built-in kinds. Custom
//! resources use the same types.
//!
//! Order of calls for a write: [`kube_api_schema::schema::Definition::check`] → [`Kind::default`] → admission → [`Kind::prepare_create`]
//! (or `prepare_update`, `prepare_status_update`) → [`Kind::validate`] (or `validate_update`, `validate_status_update`) → store.

mod approval;
mod builtin_kinds;
mod convert;
mod gated;
mod kind;
mod lifecycle;
#[doc(hidden)]
pub mod metadata;
mod resize;
mod rules;
mod runtime_config;
#[doc(hidden)]
pub mod scale;
mod semantic;
#[doc(hidden)]
pub mod service_needs;
mod strategy;
mod table;
mod update_target;
mod validate;

#[cfg(test)]
mod robustness;
#[cfg(test)]
mod round_trip;
#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use kind::CowStr;
pub use kind::{Kind, Scope, SelectableField, StorageKey, Subresource};
pub use kube_api_schema::names;
pub use kube_api_schema::names::NameRule;
pub use lifecycle::{Lifecycle, ScalePaths};
pub use strategy::{DefaultStrategy, Strategy};
pub use table::{GroupVersion, Kinds};
#[doc(hidden)]
pub use update_target::ResourceOrSubresource;
