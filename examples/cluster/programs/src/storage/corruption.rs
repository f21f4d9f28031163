//! Explains a store that cannot be opened because its files are corrupt.

use std::fmt::Display;
use std::io;
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_store::internal::FormatMismatchError;

use crate::failure::ErrorKind;

/// The remedy for the store of a machine that is the only control plane node.
pub const RESTORE: &str =
    "check the disk, and run `cluster restore FILE` with a backup from `cluster backup --list`";
/// The remedy for a store that may be a member of a Raft group.
pub const REJOIN_OR_RESTORE: &str = "check the disk. If other members have a quorum, remove this one and add it again without its data \
    (`cluster leave --force`, then `cluster join`); otherwise restore a backup (`cluster restore FILE`, or `kube-store snapshot restore`)";

/// Adds the directory to an error from opening the store in `dir`, and the `remedy` if it is corruption. Other
/// errors than those of the store and its engine are returned unchanged.
pub fn explain(error: impl Into<Failure>, dir: &Path, remedy: &str) -> Failure {
    let error = error.into();
    let shown = dir.display();
    let io_error = match error.downcast_ref::<kube_store::Error>() {
        // Intact data of another member, or of another kind of store, has its remedy in the message.
        Some(kube_store::Error::ForeignData { owner }) => {
            return ErrorKind::WrongStore.because(format!("{shown}: it belongs to {owner}"));
        }
        Some(kube_store::Error::Corrupt { what }) => return data_loss(dir, what, remedy),
        Some(kube_store::Error::Storage(source)) => Some(&**source),
        _ => error.downcast_ref::<io::Error>(),
    };
    let Some(io_error) = io_error else { return error };

    if is_format_mismatch(io_error) {
        ErrorKind::WrongStore.because(format!("{shown}: {io_error}"))
    } else if io_error.kind() == io::ErrorKind::InvalidData {
        data_loss(dir, io_error, remedy)
    } else {
        ErrorKind::of(&*error).because(format!("{shown}: {io_error}"))
    }
}

fn data_loss(dir: &Path, damage: impl Display, remedy: &str) -> Failure {
    ErrorKind::DataLoss.because(format!("the store in {} is corrupt: {damage}; {remedy}", dir.display()))
}

fn is_format_mismatch(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|payload| payload.is::<FormatMismatchError>())
}

#[cfg(test)]
mod tests {
    use kube_store::engine::LogEngine;
    use kube_store::{Config, EmbeddedStore};

    use super::*;

    #[tokio::test]
    async fn store_of_another_format_is_not_reported_as_corrupt() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("state.db"), "").unwrap();

        let of_engine: Failure = LogEngine::open(dir.path()).map(drop).unwrap_err().into();
        let of_store = EmbeddedStore::open(dir.path(), Config::default()).await.map(drop).unwrap_err().into();
        for error in [of_engine, of_store] {
            let explained = explain(error, dir.path(), "restore");
            assert_eq!(ErrorKind::of(&*explained), ErrorKind::WrongStore, "{explained}");
        }
    }

    #[tokio::test]
    async fn corrupt_store_error_names_file_and_remedy() {
        let dir = tempfile::tempdir().unwrap();
        drop(LogEngine::open(dir.path()).unwrap());
        std::fs::File::options()
            .write(true)
            .open(dir.path().join("00000001.log"))
            .unwrap()
            .set_len(4096)
            .unwrap();
        let of_engine: Failure = LogEngine::open(dir.path()).map(drop).unwrap_err().into();
        let of_store = EmbeddedStore::open(dir.path(), Config::default()).await.map(drop).unwrap_err().into();
        let expected =
            format!("the store in {} is corrupt: 00000001.log is truncated; restore", dir.path().display());
        for error in [of_engine, of_store] {
            assert_eq!(explain(error, dir.path(), "restore").to_string(), expected);
        }
        let full = explain(io::Error::from(io::ErrorKind::StorageFull), dir.path(), "restore");
        assert!(!full.to_string().contains("restore"), "{full}");
    }
}
