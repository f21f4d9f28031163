//! The `Maintenance` trait: what an administrator can do to a store.

use async_trait::async_trait;

use crate::{InvalidRequest, Result, Revision};

/// The operations of an administrator, from [`Store::maintenance`](crate::Store::maintenance).
#[async_trait]
pub trait Maintenance: Send + Sync {
    /// Reclaims unused disk space without blocking other operations. The stores of this crate rewrite their files, so
    /// that none holds a value that a compaction has removed. The default does nothing.
    async fn defragment(&self) -> Result<()> {
        Ok(())
    }

    /// Whether the store implements [`raise_revision`](Self::raise_revision). The default is `false`.
    fn can_raise_revision(&self) -> bool {
        false
    }

    /// Raises the current revision to `revision` and compacts the history before it. Keys and leases are unchanged,
    /// and a `revision` at or below the current one changes nothing. The new revision is durable once this returns.
    ///
    /// A restore calls this while nothing else uses the store, so that no revision of the original store is reused.
    ///
    /// # Errors
    /// The default returns [`InvalidRequest::Unsupported`].
    #[doc(alias = "bump-revision")]
    async fn raise_revision(&self, revision: Revision) -> Result<()> {
        let _ = revision;
        Err(InvalidRequest::Unsupported("raising the revision").into())
    }
}
