//! The kinds the server knows: one row per kind, and the rules that are a kind's own.
//!
//! [`Kind`] is a row: names, scope, verbs, subresources, schema, printer columns, selectable fields and a [`Strategy`]. The
//! generic rules (metadata, generation, what a status update may touch) are methods of [`Kind`]; a strategy adds what only
//! this kind knows, and how objects come and go ([`Lifecycle`]). [`Kinds`] is the table; [`Kinds::builtin`] has the kinds of
//! Kubernetes itself. Custom resources are rows of the same type.
//!
//! Order of calls for a write: [`kube_api_schema::schema::Definition::check`] → [`Kind::default`] → admission → [`Kind::prepare_create`]
//! (or `prepare_update`, `prepare_status_update`) → [`Kind::validate`] (or `validate_update`, `validate_status_update`) → store.

mod approval;
mod convert;
mod decoded;
mod kind;
mod lifecycle;
#[doc(hidden)]
pub mod metadata;
#[doc(hidden)]
pub mod needs;
mod part;
mod resize;
mod rows;
mod rules;
mod runtime_config;
#[doc(hidden)]
pub mod scale;
mod strategy;
mod table;
mod validate;

#[cfg(test)]
mod robustness;
#[cfg(test)]
mod round_trip;
#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use kind::Text;
pub use kind::{Kind, Scope, SelectableField, StorageKey, Subresource};
pub use kube_api_schema::names;
pub use kube_api_schema::names::NameRule;
pub use lifecycle::{Lifecycle, ScalePaths};
#[doc(hidden)]
pub use part::Part;
pub use strategy::{Plain, Strategy};
pub use table::{GroupVersion, Kinds};
