//! [`Kinds`]: the table of served kinds, indexed by resource name and by kind.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use kube_api_schema::Level;

use super::{Kind, builtin_kinds};
use crate::shared_map::SharedMap;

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
    by_plural: KindsByName,
    by_kind: KindsByName,
}

/// Maps a name to the kinds with that name, across groups and versions. Every request looks up a kind, and
/// this needs no allocated key.
#[derive(Debug, Clone, Default)]
struct KindsByName(SharedMap<String, Vec<Arc<Kind>>>);

impl KindsByName {
    fn all(&self, name: &str) -> &[Arc<Kind>] {
        self.0.get(name).map(Vec::as_slice).unwrap_or_default()
    }

    fn find(&self, group: &str, version: &str, name: &str) -> Option<&Arc<Kind>> {
        self.all(name).iter().find(|row| is_same_group(&row.group, group) && row.version == version)
    }

    fn push(&mut self, name: &str, row: &Arc<Kind>) {
        let mut rows = self.all(name).to_vec();
        rows.push(Arc::clone(row));
        self.set(name, rows);
    }

    /// Replaces `old` with `new` in the same position.
    fn replace(&mut self, name: &str, old: &Arc<Kind>, new: &Arc<Kind>) {
        let mut rows = self.all(name).to_vec();
        if let Some(at) = position_of(&rows, old) {
            rows[at] = Arc::clone(new);
        }
        self.set(name, rows);
    }

    fn remove(&mut self, name: &str, row: &Arc<Kind>) {
        let mut rows = self.all(name).to_vec();
        if let Some(at) = position_of(&rows, row) {
            rows.remove(at);
        }
        self.set(name, rows);
    }

    fn set(&mut self, name: &str, rows: Vec<Arc<Kind>>) {
        let entry = if rows.is_empty() { None } else { Some(rows) };
        self.0.set(name.to_owned(), entry);
    }
}

fn position_of(rows: &[Arc<Kind>], row: &Arc<Kind>) -> Option<usize> {
    rows.iter().position(|other| Arc::ptr_eq(other, row))
}

impl Kinds {
    /// Creates a table from kinds in discovery order. A later kind replaces an earlier one with the same
    /// group, version and resource name.
    pub fn new(rows: impl IntoIterator<Item = impl Into<Arc<Kind>>>) -> Self {
        let mut kinds = Self::default();
        for row in rows {
            kinds.insert(row.into());
        }
        kinds
    }

    fn insert(&mut self, row: Arc<Kind>) {
        let Some(old) = self.find(&row.group, &row.version, &row.plural).cloned() else {
            self.insert_at(self.kinds.len(), row);
            return;
        };

        // The replacement has the same resource name, but may have another kind name.
        self.by_plural.replace(&row.plural, &old, &row);
        self.by_kind.remove(&old.kind, &old);
        self.by_kind.push(&row.kind, &row);
        if let Some(at) = position_of(&self.kinds, &old) {
            self.kinds[at] = row;
        }
    }

    fn insert_at(&mut self, at: usize, row: Arc<Kind>) {
        self.by_plural.push(&row.plural, &row);
        self.by_kind.push(&row.kind, &row);
        self.kinds.insert(at, row);
    }

    /// Adds a new kind to those from position `first` on, which are sorted by `key`. The versions of a
    /// resource must be added in discovery order.
    #[doc(hidden)]
    pub fn insert_sorted<K: Ord>(&mut self, row: Arc<Kind>, first: usize, key: impl Fn(&Kind) -> K) {
        let first = first.min(self.kinds.len());
        let own = key(&row);
        self.insert_at(first + self.kinds[first..].partition_point(|other| key(other) < own), row);
    }

    /// Removes this very kind, if the table has it.
    pub fn remove(&mut self, row: &Arc<Kind>) {
        let Some(at) = position_of(&self.kinds, row) else { return };
        self.kinds.remove(at);
        self.by_plural.remove(&row.plural, row);
        self.by_kind.remove(&row.kind, row);
    }

    /// Returns the built-in kinds of the newest Kubernetes version. A server at an older one serves them as they
    /// were then.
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
    pub fn level(&self) -> Option<Level> {
        self.kinds.iter().find(|kind| kind.schema.line.is_some()).map(|kind| kind.level())
    }

    /// Looks up a kind by group, version and resource name.
    pub fn find(&self, group: &str, version: &str, plural: &str) -> Option<&Arc<Kind>> {
        self.by_plural.find(group, version, plural)
    }

    /// Looks up a kind by group and resource name, in the first version that the table has.
    pub fn find_any_version(&self, group: &str, plural: &str) -> Option<&Arc<Kind>> {
        self.by_plural.all(plural).iter().find(|row| is_same_group(&row.group, group))
    }

    /// Looks up a kind by group, version and kind name.
    pub fn by_kind(&self, group: &str, version: &str, kind: &str) -> Option<&Arc<Kind>> {
        self.by_kind.find(group, version, kind)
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
    #[doc(hidden)]
    pub fn groups(&self) -> Vec<GroupVersion> {
        let mut groups = Vec::new();
        let mut positions = HashMap::new();
        for row in self.kinds.iter().filter(|row| !row.group.is_empty()) {
            let at = *positions.entry(&row.group).or_insert_with(|| {
                groups.push(GroupVersion { group: row.group.to_string(), versions: Vec::new() });
                groups.len() - 1
            });
            if !groups[at].versions.iter().any(|version| *version == row.version) {
                groups[at].versions.push(row.version.to_string());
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
