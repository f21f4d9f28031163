//! The table of kinds.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use kube_api_schema::Level;

use super::{Kind, rows};

/// A group with the versions it is served in, the preferred one first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupVersion {
    /// The group; empty for the core group.
    pub group: String,
    /// Its versions, the preferred one first.
    pub versions: Vec<String>,
}

/// An immutable table of kinds. Adding kinds makes a new table, so that readers never wait.
#[derive(Debug, Clone, Default)]
pub struct Kinds {
    rows: Vec<Arc<Kind>>,
    by_plural: Index,
    by_kind: Index,
}

/// Name to the rows of that name, which are of different groups or versions. Every request looks up a kind, and needs no key to be
/// made for it.
type Index = HashMap<String, Vec<usize>>;

impl Kinds {
    /// A table of these rows, in the order of discovery. A later row replaces an earlier one of the same name.
    pub fn new(rows: impl IntoIterator<Item = Arc<Kind>>) -> Self {
        let mut kinds = Self::default();
        for row in rows {
            kinds.insert(row);
        }
        kinds
    }

    fn insert(&mut self, row: Arc<Kind>) {
        let known = self.position(&self.by_plural, &row.group, &row.version, &row.plural);
        if let Some(old) = known.and_then(|at| self.rows.get_mut(at)) {
            *old = row;
            return;
        }
        self.by_plural.entry(row.plural.to_string()).or_default().push(self.rows.len());
        self.by_kind.entry(row.kind.to_string()).or_default().push(self.rows.len());
        self.rows.push(row);
    }

    fn position(&self, index: &Index, group: &str, version: &str, name: &str) -> Option<usize> {
        let is_it = |row: &Arc<Kind>| is_same(&row.group, group) && row.version == version;
        index.get(name)?.iter().copied().find(|at| self.rows.get(*at).is_some_and(is_it))
    }

    /// The kinds of Kubernetes itself, at the default [`Level`].
    pub fn builtin() -> &'static Arc<Self> {
        Self::at(Level::default())
    }

    /// The kinds of Kubernetes itself at a level.
    pub fn at(level: Level) -> &'static Arc<Self> {
        static TABLES: [OnceLock<Arc<Kinds>>; Level::ALL.len()] = [const { OnceLock::new() }; _];
        TABLES[level as usize].get_or_init(|| Arc::new(Self::new(rows::builtin(level).map(Arc::new))))
    }

    /// The level of the built-in kinds in this table, if it has any.
    #[doc(hidden)]
    pub fn level(&self) -> Option<Level> {
        self.rows.iter().find(|kind| kind.schema.line.is_some()).map(|kind| kind.level())
    }

    /// The kind with this resource name.
    pub fn find(&self, group: &str, version: &str, plural: &str) -> Option<&Arc<Kind>> {
        self.rows.get(self.position(&self.by_plural, group, version, plural)?)
    }

    /// The kind with this resource name, in the version that comes first.
    #[doc(hidden)]
    pub fn first(&self, group: &str, plural: &str) -> Option<&Arc<Kind>> {
        let rows = self.by_plural.get(plural)?.iter().filter_map(|at| self.rows.get(*at));
        rows.into_iter().find(|row| is_same(&row.group, group))
    }

    /// The kind with this name.
    pub fn by_kind(&self, group: &str, version: &str, kind: &str) -> Option<&Arc<Kind>> {
        self.rows.get(self.position(&self.by_kind, group, version, kind)?)
    }

    /// The kind that an object's `apiVersion` and `kind` name.
    pub fn of_object(&self, api_version: &str, kind: &str) -> Option<&Arc<Kind>> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        self.by_kind(group, version, kind)
    }

    /// Every kind, in the order of discovery.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Kind>> {
        self.rows.iter()
    }

    /// The kinds of one group and version.
    pub fn of_version<'a>(&'a self, group: &'a str, version: &'a str) -> impl Iterator<Item = &'a Arc<Kind>> {
        self.rows.iter().filter(move |k| k.group == group && k.version == version)
    }

    /// Every group but the core group, in the order of discovery.
    pub fn groups(&self) -> Vec<GroupVersion> {
        let mut groups: Vec<GroupVersion> = Vec::new();
        for row in self.rows.iter().filter(|row| !row.group.is_empty()) {
            let version = row.version.to_string();
            match groups.iter_mut().find(|g| g.group == row.group) {
                Some(known) if known.versions.contains(&version) => {}
                Some(known) => known.versions.push(version),
                None => groups.push(GroupVersion { group: row.group.to_string(), versions: vec![version] }),
            }
        }
        groups
    }
}

/// Most requests are about the group without a name, and the C library takes longest to compare texts that are nowhere.
fn is_same(group: &str, other: &str) -> bool {
    group.len() == other.len() && (group.is_empty() || group == other)
}
