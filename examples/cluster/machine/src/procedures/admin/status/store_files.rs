//! Reads this machine's store files as its next start will. A running store may not notice that they are damaged.

use std::path::Path;
use std::time::Duration;

use serde::Serialize;
use tokio::time::timeout;

use crate::state::history::DataDirState;
use crate::state::store::{self, Verification};

const TIMEOUT: Duration = Duration::from_secs(20);

/// The result of reading a machine's store files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "state", content = "cause", rename_all = "lowercase")]
pub(crate) enum StoreFilesStatus {
    /// All data was read, and matches its checksums.
    Intact,
    /// The files are missing, corrupt or unreadable, with this cause.
    Unreadable(String),
    /// The files were not read to the end, with this cause.
    Unchecked(String),
}

/// Returns `None` if the machine has no store on its disk.
pub(super) async fn check(dir: &Path) -> Option<StoreFilesStatus> {
    use StoreFilesStatus::{Intact, Unchecked, Unreadable};

    let has_local_store = DataDirState::read(dir).is_ok_and(|state| state.has_store && !state.external_store);
    if !has_local_store {
        return None;
    }
    if !store::exists(dir) {
        return Some(Unreadable(format!("the store's files are missing from {}", dir.display())));
    }
    if dir.join("rocksdb/CURRENT").exists() {
        return Some(Unchecked("the store is of RocksDB".into()));
    }

    Some(match timeout(TIMEOUT, store::verify(dir)).await {
        Ok(Ok(Verification::Intact)) => Intact,
        Ok(Ok(Verification::Changing)) => Unchecked("they changed while they were read".into()),
        Ok(Err(error)) => Unreadable(format!("{} cannot be read: {error}", dir.join("store").display())),
        Err(_) => {
            Unchecked(format!("not read within {} s; `cluster doctor` has no limit", TIMEOUT.as_secs()))
        }
    })
}
