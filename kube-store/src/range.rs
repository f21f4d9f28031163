//! Range requests and responses, for reading keys.

use bytes::Bytes;

use crate::{KeyRange, KeyValue, Revision};

/// A request to read a range of keys, in key order unless a sort is given.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use kube_store::{MemoryStore, RangeRequest, Store, StoreExt};
///
/// let store = MemoryStore::new();
/// store.put("/pods/db", "v1").await?;
/// let before = store.put("/pods/web", "v1").await?;
/// store.delete("/pods/db").await?;
///
/// let page = store.range(RangeRequest::prefix("/pods/").at_revision(before).with_limit(1)).await?;
/// assert_eq!(page.kvs[0].key, "/pods/db");
/// assert!(page.more);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeRequest {
    /// The keys to read.
    pub range: KeyRange,
    /// The revision to read at. `None` or a value below 1 means the current revision.
    pub revision: Option<Revision>,
    /// Maximum number of keys, 0 for no limit.
    pub limit: usize,
    /// The sort order, applied before `limit`.
    pub sort: Option<Sort>,
    /// Whether to return keys and values, only keys, or only a count.
    pub content: RangeContent,
    /// Excludes keys last modified before this revision. 0 disables the filter.
    pub min_mod_revision: Revision,
    /// Excludes keys last modified after this revision. 0 disables the filter.
    pub max_mod_revision: Revision,
    /// Excludes keys created before this revision. 0 disables the filter.
    pub min_create_revision: Revision,
    /// Excludes keys created after this revision. 0 disables the filter.
    pub max_create_revision: Revision,
}

/// The data that a range request returns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RangeContent {
    /// Returns keys and their values.
    #[default]
    KeysAndValues,
    /// Returns keys with empty values.
    KeysOnly,
    /// Returns only the number of keys.
    CountOnly,
}

/// The sort order of a range response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sort {
    /// The field to sort by.
    pub target: SortTarget,
    /// The sort direction.
    pub order: SortOrder,
}

/// The field by which a range response is sorted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SortTarget {
    /// Sorts by key.
    Key,
    /// Sorts by version, the number of puts since the key was created.
    Version,
    /// Sorts by the revision at which the key was created.
    CreateRevision,
    /// Sorts by the revision at which the key was last modified.
    ModRevision,
    /// Sorts by value.
    Value,
}

/// The direction in which a range response is sorted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SortOrder {
    /// Sorts the smallest value first.
    Ascending,
    /// Sorts the largest value first.
    Descending,
}

impl Default for RangeRequest {
    /// Reads all keys at the current revision.
    fn default() -> Self {
        Self::new(KeyRange::All)
    }
}

impl RangeRequest {
    /// Creates a request for the keys in `range` at the current revision.
    pub fn new(range: KeyRange) -> Self {
        Self {
            range,
            revision: None,
            limit: 0,
            sort: None,
            content: RangeContent::default(),
            min_mod_revision: 0,
            max_mod_revision: 0,
            min_create_revision: 0,
            max_create_revision: 0,
        }
    }

    /// Creates a request for a single key.
    pub fn key(key: impl Into<Bytes>) -> Self {
        Self::new(KeyRange::Key(key.into()))
    }

    /// Creates a request for all keys that start with `prefix`.
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        Self::new(KeyRange::Prefix(prefix.into()))
    }

    /// Limits the response to `limit` keys. 0 means no limit.
    #[must_use]
    pub fn with_limit(mut self, limit: usize) -> Self {
        self.limit = limit;
        self
    }

    /// Reads at `revision` instead of the current revision.
    #[must_use]
    pub fn at_revision(mut self, revision: Revision) -> Self {
        self.revision = Some(revision);
        self
    }

    /// Sorts the response by `target` in the given order.
    #[must_use]
    pub fn sorted(mut self, target: SortTarget, order: SortOrder) -> Self {
        self.sort = Some(Sort { target, order });
        self
    }

    /// Omits values from the response.
    #[must_use]
    pub fn keys_only(mut self) -> Self {
        self.content = RangeContent::KeysOnly;
        self
    }

    /// Returns only the number of keys.
    #[must_use]
    pub fn count_only(mut self) -> Self {
        self.content = RangeContent::CountOnly;
        self
    }

    /// Returns the requested revision, or `None` for the current revision.
    pub fn revision(&self) -> Option<Revision> {
        self.revision.filter(|r| *r > 0)
    }

    /// Returns whether `kv` passes the revision filters.
    pub fn matches_revision_filters(&self, kv: &KeyValue) -> bool {
        let within = |value, min, max| value >= min && (max == 0 || value <= max);
        within(kv.mod_revision, self.min_mod_revision, self.max_mod_revision)
            && within(kv.create_revision, self.min_create_revision, self.max_create_revision)
    }
}

/// The response to a [`RangeRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RangeResponse {
    /// The store's revision at the time of the response (not the requested one); within a transaction, the
    /// transaction's revision once it has changed something.
    pub revision: Revision,
    /// The matching key-value pairs.
    pub kvs: Vec<KeyValue>,
    /// Whether `limit` truncated the response.
    pub more: bool,
    /// Number of keys in the range at the requested revision, regardless of limit and filters.
    pub count: u64,
}

impl Sort {
    /// Sorts `kvs`. Pairs that are equal in the target keep their order.
    pub fn apply(self, kvs: &mut [KeyValue]) {
        kvs.sort_by(|a, b| {
            let ascending = match self.target {
                SortTarget::Key => a.key.cmp(&b.key),
                SortTarget::Version => a.version.cmp(&b.version),
                SortTarget::CreateRevision => a.create_revision.cmp(&b.create_revision),
                SortTarget::ModRevision => a.mod_revision.cmp(&b.mod_revision),
                SortTarget::Value => a.value.cmp(&b.value),
            };
            match self.order {
                SortOrder::Ascending => ascending,
                SortOrder::Descending => ascending.reverse(),
            }
        });
    }
}
