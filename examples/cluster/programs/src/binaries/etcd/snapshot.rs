//! The `snapshot restore` subcommand.

use std::path::PathBuf;

use clap::{Parser, Subcommand, ValueEnum};
use kube_cluster_compose::Failure;
use kube_store::engine::LogEngine;
use kube_store::{EmbeddedStore, SnapshotCheck, snapshot};

/// Manages snapshots.
#[derive(Debug, Parser)]
#[command(version)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Manages snapshots.
    Snapshot {
        /// Which way.
        #[command(subcommand)]
        command: Snapshot,
    },
}

#[derive(Debug, Subcommand)]
enum Snapshot {
    /// Restores a snapshot from etcd or kube-store (`etcdctl snapshot save`) into a new data directory.
    Restore {
        /// The snapshot.
        file: PathBuf,
        /// The data directory to create.
        #[arg(long, default_value = "default.etcd", value_name = "DIR")]
        data_dir: PathBuf,
        /// Accept a database file with a missing or wrong checksum.
        #[arg(long)]
        skip_hash_check: bool,
        /// Raise the revision by this much, so that it is newer than any that a client has seen.
        #[arg(long, requires = "mark_compacted", value_name = "NUMBER")]
        bump_revision: Option<u64>,
        /// Mark the bumped revision as compacted, so that watchers list again.
        #[arg(long, requires = "bump_revision")]
        mark_compacted: bool,
        /// The storage engine.
        #[arg(long, value_enum, default_value_t = Engine::Embedded)]
        engine: Engine,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Engine {
    Embedded,
    #[cfg(feature = "rocksdb")]
    Rocksdb,
}

/// Runs the parsed `snapshot` subcommand.
///
/// # Errors
/// Fails if the snapshot cannot be read or the data directory cannot be written.
pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let Subcommands::Snapshot { command } = arguments.command;
    let Snapshot::Restore { file, data_dir, skip_hash_check, engine, bump_revision, .. } = command;
    let check = if skip_hash_check { SnapshotCheck::Skipped } else { SnapshotCheck::Required };
    let revision = match engine {
        Engine::Embedded => EmbeddedStore::restore(&data_dir, &file, check).await?,
        #[cfg(feature = "rocksdb")]
        Engine::Rocksdb => EmbeddedStore::restore_rocksdb(&data_dir, &file, check).await?,
    };
    let revision = match (bump_revision, engine) {
        (None, _) => revision,
        (Some(by), Engine::Embedded) => snapshot::bump_revision(&mut LogEngine::open(&data_dir)?, by)?,
        #[cfg(feature = "rocksdb")]
        (Some(by), Engine::Rocksdb) => {
            snapshot::bump_revision(&mut kube_store::engine::RocksDbEngine::open(&data_dir)?, by)?
        }
    };
    tracing::info!(revision, data_dir = %data_dir.display(), "restored the snapshot");
    Ok(())
}
