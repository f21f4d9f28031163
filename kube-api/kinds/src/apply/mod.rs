//! Server-side apply: tracks which manager owns which fields of an object, and merges applied configurations.
//!
//! Everything here works on plain JSON values. `FieldSet` is a set of fields in the `FieldsV1` format,
//! `MergeStrategy` tells from the schema which values are atomic and which granular, [`ManagedFieldsScope`] tells which
//! fields of a kind are tracked, and [`FieldManagers`] is an object's `managedFields`.
//! [`managed_fields_after_create`] and [`managed_fields_after_update`] maintain them for ordinary writes, and
//! [`apply()`] performs a server-side apply.
//!
//! # Rules
//! - A manager that changes a field takes ownership from its previous managers. Managers that apply the same
//!   value share ownership.
//! - An apply that changes another manager's field is a conflict, unless it is forced. A field that a manager
//!   stops applying is removed, if no other manager owns it.
//! - Objects without `managedFields` (stored before field tracking, or cleared with an empty entry) stay
//!   untracked until the first apply, which assigns the existing fields to `before-first-apply`.
//! - At most ten `Update` entries are kept; the oldest are merged into `ancient-changes`.
//! - Each manager's fields are compared and pruned in the API version that it wrote.
//! - Defaulted fields are unowned after an apply, and owned by the writing manager after any other write.
//!   Fields that admission changes are unowned.

mod compare;
mod configuration;
mod cross_version;
mod element;
mod field_set;
mod last_applied;
mod live;
mod managers;
mod merge;
mod merge_strategy;
mod overlay;
mod owned;
mod prune;
mod scale;
mod scope;
mod type_check;
mod update;

#[cfg(test)]
mod tests;

pub use compare::FieldChanges;
pub use configuration::{ApplyError, apply};
pub use cross_version::{ApiVersions, Conversions};
pub use live::{LiveObject, ignore_timestamp_only_change, take_client_managed_fields, with_managed_fields};
pub use managers::{FieldManager, FieldManagers, ManagedFieldsOperation};
pub use overlay::{OverlayError, overlay};
pub use scale::{managed_fields_after_scale, managed_fields_of_scale};
pub use scope::ManagedFieldsScope;
pub use type_check::go_type;
pub use update::{managed_fields_after_create, managed_fields_after_update};
