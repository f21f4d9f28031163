//! The progress and the outcome of a namespace's restore.

use std::collections::BTreeMap;
use std::fmt;

/// The outcome of [`NamespaceRestore::run`](super::NamespaceRestore::run), or the prediction of a dry run.
///
/// An object is named as in `Deployment web`. The `Display` text has everything but the failures.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NamespaceRestoreReport {
    /// The namespace into which the objects were restored.
    pub namespace: String,
    /// Whether nothing was changed.
    pub dry_run: bool,
    /// The objects that were created, in that order.
    pub restored: Vec<String>,
    /// The objects that existed, and were left as they are.
    pub existing: Vec<String>,
    /// The number of objects that were left to their controllers, such as a Deployment's pods.
    pub regenerated: usize,
    /// A sentence for each volume that is back, and for each object that differs from the saved one or was left out.
    pub notes: Vec<String>,
    /// A sentence for each object or volume that could not be restored. The restore is complete if there is none.
    pub failures: Vec<String>,
}

/// The current activity of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NamespaceRestoreProgress<'a> {
    /// It waits for a deletion to end. This is reported every second.
    Waiting {
        /// The object that is being deleted, as in `the namespace shop`.
        deleting: &'a str,
    },
    /// It creates the objects.
    Restoring {
        /// The number of objects that it has handled.
        done: usize,
        /// The number of all objects.
        total: usize,
    },
}

pub(super) type OnProgress<'a> = &'a (dyn Fn(NamespaceRestoreProgress<'_>) + Sync);

impl fmt::Display for NamespaceRestoreReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.dry_run { "dry run: nothing was changed; would restore" } else { "restored" };
        let noun = if self.restored.len() == 1 { "object" } else { "objects" };
        write!(f, "{verb} {} {noun} into the namespace {}", self.restored.len(), self.namespace)?;
        write_by_kind(f, &self.restored)?;

        if !self.existing.is_empty() {
            write!(f, "\nleft as they are, since they exist:")?;
            write_by_kind(f, &self.existing)?;
        }
        if self.regenerated > 0 {
            write!(f, "\nleft to their controllers: {} pods, endpoints and the like", self.regenerated)?;
        }
        for note in &self.notes {
            write!(f, "\n{note}")?;
        }
        Ok(())
    }
}

/// Writes a line for each kind, with the names of its objects.
fn write_by_kind(f: &mut fmt::Formatter<'_>, objects: &[String]) -> fmt::Result {
    let mut kinds: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (kind, name) in objects.iter().filter_map(|title| title.split_once(' ')) {
        kinds.entry(kind).or_default().push(name);
    }

    for (kind, names) in kinds {
        write!(f, "\n  {kind}: {}", names.join(", "))?;
    }
    Ok(())
}
