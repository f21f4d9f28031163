//! The harness for a store whose data outlives a handle.

use crate::{Result, Store};

/// The data of one store, such as a file or a database schema, on which the
/// [`database_checks`](super::database_checks) open handles.
pub trait Database: Sync {
    /// The store under test.
    type Store: Store;

    /// Opens the data as a new process would. The handle must share nothing in memory with other handles.
    fn open(&self) -> impl Future<Output = Result<Self::Store>> + Send;

    /// Closes a handle, so that the data can be opened again. The default drops it.
    fn close(&self, store: Self::Store) -> impl Future<Output = ()> + Send {
        async move { drop(store) }
    }
}

pub(super) async fn open<D: Database>(database: &D) -> D::Store {
    database.open().await.expect("the database can be opened")
}
