//! Explains a store that cannot be opened because its files are corrupt.

use std::io;
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_store::internal::Format;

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
    let corrupt = |what: String| {
        ErrorKind::DataLoss.because(format!("the store in {shown} is corrupt: {what}; {remedy}"))
    };
    let io_error = match error.downcast_ref::<kube_store::Error>() {
        // Intact data of another member, or of another kind of store, has its remedy in the message.
        Some(kube_store::Error::ForeignData { owner }) => {
            return ErrorKind::WrongStore.because(format!("{shown}: it belongs to {owner}"));
        }
        Some(kube_store::Error::Corrupt { what }) => return corrupt(what.clone()),
        Some(kube_store::Error::Storage(source)) => Some(&**source),
        _ => error.downcast_ref::<io::Error>(),
    };
    match io_error.map(|source| (source.kind(), source.to_string())) {
        Some((io::ErrorKind::InvalidData, what)) if !is_format_mismatch(&what, dir) => corrupt(what),
        Some((io::ErrorKind::InvalidData, what)) => ErrorKind::WrongStore.because(format!("{shown}: {what}")),
        Some((_, what)) => ErrorKind::of(&*error).because(format!("{shown}: {what}")),
        None => error,
    }
}

fn is_format_mismatch(message: &str, dir: &Path) -> bool {
    [Format::Log, Format::RocksDb]
        .iter()
        .any(|format| format.check(dir).is_err_and(|error| error.to_string() == message))
}

#[cfg(test)]
mod tests {
    use kube_store::engine::LogEngine;
    use kube_store::{Config, EmbeddedStore};

    use super::*;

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
