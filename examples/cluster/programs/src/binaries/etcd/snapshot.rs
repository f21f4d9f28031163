//! The `snapshot restore` subcommand.

use std::path::PathBuf;

use clap::{Parser, Subcommand, ValueEnum};
use kube_cluster_compose::Failure;
use kube_store::engine::LogEngine;
use kube_store::{EmbeddedStore, SnapshotCheck, snapshot};

/// Manages snapshots.
#[derive(Debug, Parser)]
#[command(version)]
pub(crate) struct SnapshotArgs {
    #[command(subcommand)]
    command: EtcdSubcommand,
}

#[derive(Debug, Subcommand)]
enum EtcdSubcommand {
    /// Manages snapshots.
    Snapshot {
        /// The snapshot subcommand to run.
        #[command(subcommand)]
        command: SnapshotSubcommand,
    },
}

#[derive(Debug, Subcommand)]
enum SnapshotSubcommand {
    /// Restores a snapshot from etcd or kube-store (`etcdctl snapshot save`) into a new data directory.
    Restore {
        /// Path of the snapshot file.
        file: PathBuf,
        /// The data directory to create.
        #[arg(long, default_value = "default.etcd", value_name = "DIR")]
        data_dir: PathBuf,
        /// Accept a database file with a missing or wrong checksum.
        #[arg(long)]
        skip_hash_check: bool,
        /// Increase the revision by this amount, so that it exceeds any revision that a client has seen.
        #[arg(long, requires = "mark_compacted", value_name = "NUMBER")]
        bump_revision: Option<u64>,
        /// Mark the bumped revision as compacted, so that watchers list again.
        #[arg(long, requires = "bump_revision")]
        mark_compacted: bool,
        /// The storage engine.
        #[arg(long, value_enum, default_value_t = RestoreStorageEngine::Embedded)]
        engine: RestoreStorageEngine,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum RestoreStorageEngine {
    Embedded,
    #[cfg(feature = "rocksdb")]
    Rocksdb,
}

/// Runs the parsed `snapshot` subcommand.
///
/// # Errors
/// Fails if the snapshot cannot be read or the data directory cannot be written.
pub(crate) async fn run(arguments: SnapshotArgs) -> Result<(), Failure> {
    let EtcdSubcommand::Snapshot { command } = arguments.command;
    let SnapshotSubcommand::Restore { file, data_dir, skip_hash_check, engine, bump_revision, .. } = command;
    let check = if skip_hash_check { SnapshotCheck::Skipped } else { SnapshotCheck::Required };
    let revision = match engine {
        RestoreStorageEngine::Embedded => EmbeddedStore::restore(&data_dir, &file, check).await?,
        #[cfg(feature = "rocksdb")]
        RestoreStorageEngine::Rocksdb => EmbeddedStore::restore_rocksdb(&data_dir, &file, check).await?,
    };
    let revision = match (bump_revision, engine) {
        (None, _) => revision,
        (Some(by), RestoreStorageEngine::Embedded) => {
            snapshot::bump_revision(&mut LogEngine::open(&data_dir)?, by)?
        }
        #[cfg(feature = "rocksdb")]
        (Some(by), RestoreStorageEngine::Rocksdb) => {
            snapshot::bump_revision(&mut kube_store::engine::RocksDbEngine::open(&data_dir)?, by)?
        }
    };
    tracing::info!(revision, data_dir = %data_dir.display(), "restored the snapshot");
    Ok(())
}
