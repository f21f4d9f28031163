//! [`Kinds`]: the table of served kinds, indexed by resource name and by kind.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use kube_api_schema::Level;

use super::{Kind, builtin_kinds};

/// An API group with its served versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupVersion {
    /// The API group's name; empty for the core group.
    pub group: String,
    /// The served versions, starting with the preferred version.
    pub versions: Vec<String>,
}

/// An immutable table of kinds. Adding kinds creates a new table, so readers never block.
#[derive(Debug, Clone, Default)]
pub struct Kinds {
    kinds: Vec<Arc<Kind>>,
    by_plural: KindIndicesByName,
    by_kind: KindIndicesByName,
}

/// Maps a name to the indices of the kinds with that name, across groups and versions. Every request looks up
/// a kind, and this needs no allocated key.
type KindIndicesByName = HashMap<String, Vec<usize>>;

impl Kinds {
    /// Creates a table from kinds in discovery order. A later kind replaces an earlier one with the same
    /// group, version and resource name.
    pub fn new(rows: impl IntoIterator<Item = Arc<Kind>>) -> Self {
        let mut kinds = Self::default();
        for row in rows {
            kinds.insert(row);
        }
        kinds
    }

    fn insert(&mut self, row: Arc<Kind>) {
        let existing = self.position(&self.by_plural, &row.group, &row.version, &row.plural);
        if let Some(old) = existing.and_then(|at| self.kinds.get_mut(at)) {
            *old = row;
            return;
        }
        self.by_plural.entry(row.plural.to_string()).or_default().push(self.kinds.len());
        self.by_kind.entry(row.kind.to_string()).or_default().push(self.kinds.len());
        self.kinds.push(row);
    }

    fn position(&self, index: &KindIndicesByName, group: &str, version: &str, name: &str) -> Option<usize> {
        let is_match = |row: &Arc<Kind>| is_same_group(&row.group, group) && row.version == version;
        index.get(name)?.iter().copied().find(|at| self.kinds.get(*at).is_some_and(is_match))
    }

    /// Returns the built-in kinds of the default Kubernetes version (the default [`Level`]).
    pub fn builtin() -> &'static Arc<Self> {
        Self::at(Level::default())
    }

    /// Returns the built-in kinds of a Kubernetes version.
    pub fn at(level: Level) -> &'static Arc<Self> {
        static TABLES: [OnceLock<Arc<Kinds>>; Level::ALL.len()] = [const { OnceLock::new() }; _];
        TABLES[level as usize]
            .get_or_init(|| Arc::new(Self::new(builtin_kinds::builtin(level).map(Arc::new))))
    }

    /// Returns the Kubernetes version of the built-in kinds in this table, if it has any.
    #[doc(hidden)]
    pub fn level(&self) -> Option<Level> {
        self.kinds.iter().find(|kind| kind.schema.line.is_some()).map(|kind| kind.level())
    }

    /// Looks up a kind by group, version and resource name.
    pub fn find(&self, group: &str, version: &str, plural: &str) -> Option<&Arc<Kind>> {
        self.kinds.get(self.position(&self.by_plural, group, version, plural)?)
    }

    /// Looks up a kind by group and resource name, in the first version that the table has.
    #[doc(hidden)]
    pub fn find_any_version(&self, group: &str, plural: &str) -> Option<&Arc<Kind>> {
        let rows = self.by_plural.get(plural)?.iter().filter_map(|at| self.kinds.get(*at));
        rows.into_iter().find(|row| is_same_group(&row.group, group))
    }

    /// Looks up a kind by group, version and kind name.
    pub fn by_kind(&self, group: &str, version: &str, kind: &str) -> Option<&Arc<Kind>> {
        self.kinds.get(self.position(&self.by_kind, group, version, kind)?)
    }

    /// Looks up a kind by an object's `apiVersion` and `kind`.
    pub fn of_object(&self, api_version: &str, kind: &str) -> Option<&Arc<Kind>> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        self.by_kind(group, version, kind)
    }

    /// Iterates over all kinds in discovery order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Kind>> {
        self.kinds.iter()
    }

    /// Iterates over the kinds of one group and version.
    pub fn of_version<'a>(&'a self, group: &'a str, version: &'a str) -> impl Iterator<Item = &'a Arc<Kind>> {
        self.kinds.iter().filter(move |k| k.group == group && k.version == version)
    }

    /// Returns all API groups except the core group, in discovery order.
    pub fn groups(&self) -> Vec<GroupVersion> {
        let mut groups: Vec<GroupVersion> = Vec::new();
        for row in self.kinds.iter().filter(|row| !row.group.is_empty()) {
            let version = row.version.to_string();
            match groups.iter_mut().find(|g| g.group == row.group) {
                Some(existing) if existing.versions.contains(&version) => {}
                Some(existing) => existing.versions.push(version),
                None => groups.push(GroupVersion { group: row.group.to_string(), versions: vec![version] }),
            }
        }
        groups
    }
}

/// Compares two group names. Most requests are for the core group, whose name is empty, and libc's `memcmp`
/// is slowest on an empty string's dangling pointer.
fn is_same_group(group: &str, other: &str) -> bool {
    group.len() == other.len() && (group.is_empty() || group == other)
}
