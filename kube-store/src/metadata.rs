//! The `Metadata` trait: what an etcd server needs of a store beyond its keys.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;

use crate::{Result, Revision};

/// The data that an `EtcdServer` and its snapshots keep outside the keyspace, from
/// [`Store::metadata`](crate::Store::metadata). The Kubernetes API server needs none of it.
///
/// Records hold a server's users, roles and alarms. They have no revisions, and ranges and watches do not see them.
#[async_trait]
pub trait Metadata: Send + Sync {
    /// Returns all records by name.
    async fn records(&self) -> Result<BTreeMap<Bytes, Bytes>>;

    /// Writes records, or deletes them with `None`, atomically and durably.
    async fn write_records(&self, changes: Vec<(Bytes, Option<Bytes>)>) -> Result<()>;

    /// Applies the changes only if the named record has the value `expected` (`None`: it does not exist), and returns
    /// whether it did. Meant for uncoordinated writers, such as the servers of one group's members.
    async fn swap_records(
        &self,
        expected: (Bytes, Option<Bytes>),
        changes: Vec<(Bytes, Option<Bytes>)>,
    ) -> Result<bool>;

    /// A counter that increases on every change to the records, by any writer. Caches use it to detect staleness.
    fn records_version(&self) -> u64;

    /// The non-zero sub-revisions of the keys at `revision`: the zero-based index, within its transaction, of the
    /// change that last wrote each key. etcd includes them in hashes and snapshots.
    async fn sub_revisions(&self, revision: Revision) -> Result<BTreeMap<Bytes, u32>>;
}
