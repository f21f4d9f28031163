//! How objects of a kind come, change and go.

use super::kind::Text;

/// What differs between kinds in the way of their objects, besides the rules of a [`super::Strategy`]. It begins as
/// [`Lifecycle::default`], which is that of most kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lifecycle {
    /// Whether objects go by themselves after `Config::event_ttl`.
    pub expires: bool,
    /// Whether an update creates the object when there is none.
    pub create_on_update: bool,
    /// Whether an update may leave out which version it replaces.
    pub unconditional_update: bool,
    /// Whether a new object keeps the status that it comes with.
    pub keeps_status: bool,
    /// Whether whoever deletes an object gets the object, instead of a `Status`.
    pub returns_deleted: bool,
    /// Whether a deleted object stays until its `spec.finalizers` are gone, too, and is in the phase `Terminating` meanwhile.
    pub spec_finalizers: bool,
    /// Whether strategic merge patches are understood.
    pub strategic_merge: bool,
    /// Whether the kind itself is about to go: nothing new is created, and discovery offers no changes.
    pub is_ending: bool,
    /// The finalizer that an object gets when it is first deleted, for whoever cleans up after it.
    pub cleanup: Option<&'static str>,
    /// Whether the pods of a deleted object stay, unless the deletion names a propagation policy.
    #[doc(hidden)]
    pub orphans: bool,
    /// Whether objects get addresses and ports of nodes, as Services do.
    #[doc(hidden)]
    pub has_addresses: bool,
    /// The map in the metadata whose changes raise the generation, if one does.
    #[doc(hidden)]
    pub generation_counts: Option<&'static str>,
}

impl Lifecycle {
    /// See [`Lifecycle::default`].
    pub(crate) const DEFAULT: Self = Self {
        expires: false,
        create_on_update: false,
        unconditional_update: true,
        keeps_status: false,
        returns_deleted: false,
        spec_finalizers: false,
        strategic_merge: true,
        is_ending: false,
        cleanup: None,
        orphans: false,
        has_addresses: false,
        generation_counts: None,
    };
}

impl Default for Lifecycle {
    /// That of most kinds: all is off but unconditional updates and strategic merge patches.
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// Where an object has the numbers that its subresource `scale` shows, as JSON pointers.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScalePaths {
    /// How many are wanted.
    pub spec: Text,
    /// How many there are.
    pub status: Text,
    /// A selector as text; empty: there is none. `None`: it is made of the one in the specification.
    pub selector: Option<Text>,
}

impl Default for ScalePaths {
    /// `/spec/replicas`, `/status/replicas`, and the selector of the specification.
    fn default() -> Self {
        Self { spec: "/spec/replicas".into(), status: "/status/replicas".into(), selector: None }
    }
}
