//! Server-side apply: who owns which fields of an object, and what becomes of it when somebody applies a configuration.
//!
//! All of this is decided on plain values. `Fields` is a set of fields in the standard's form, `Shape` says by the
//! schema which values are owned as wholes and which by their parts, [`Scope`] which fields of a kind have owners at all, and [`Owners`]
//! is the `managedFields` of an object. [`created`] and [`updated`] keep it for ordinary writes, [`apply()`] does what its name says.
//!
//! # Rules
//! - Whoever changes a field owns it, and who had it loses it. Configurations with the same value share a field.
//! - A configuration that changes what somebody else owns is refused, unless it is forced. What its manager applied last and applies no
//!   more goes, if nobody else owns it.
//! - Objects without owners (stored before there were any, or cleared with an empty entry) stay so until somebody applies a
//!   configuration; then what was there belongs to `before-first-apply`.
//! - At most ten entries of updates are kept; the oldest ones become `ancient-changes`.
//!
//! # Limits
//! - What another manager owns in another version of the object is compared in that version, but a field that goes because nobody applies
//!   it any more is looked for under the same name in all versions.
//! - Defaults belong to nobody after an apply, and to the writer after any other write. What admission changes belongs to nobody.
//! - Whoever applies a configuration through `resize` or `ephemeralcontainers` owns all that it says, also what these leave alone.
//! - Admission is shown objects without their `managedFields`.

mod compare;
mod compared;
mod configuration;
mod element;
mod fields;
mod last_applied;
mod live;
mod merge;
mod overlay;
mod owned;
mod owners;
mod scope;
mod shape;
mod typed;
mod update;

#[cfg(test)]
mod tests;

pub use compare::Changes;
pub use compared::Compared;
pub use configuration::{Refusal, apply};
pub use live::{Live, settled, take_given, with_owners};
pub use overlay::overlay;
pub use owners::{Operation, Owners, Writer};
pub use scope::Scope;
pub use typed::go_type;
pub use update::{created, updated};
