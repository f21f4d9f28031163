//! What is done with snapshots.

use std::path::PathBuf;

use clap::{Parser, Subcommand, ValueEnum};
use kube_store::{EmbeddedStore, SnapshotCheck};

use crate::cli::Failure;

/// Manages snapshots.
#[derive(Debug, Parser)]
#[command(version)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Part,
}

#[derive(Debug, Subcommand)]
enum Part {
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

/// Does what the command line says.
///
/// # Errors
/// Those of the snapshot and of the folder.
pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let Part::Snapshot { command } = arguments.command;
    let Snapshot::Restore { file, data_dir, skip_hash_check, engine } = command;
    let check = if skip_hash_check { SnapshotCheck::Skipped } else { SnapshotCheck::Required };
    let revision = match engine {
        Engine::Embedded => EmbeddedStore::restore(&data_dir, &file, check).await?,
        #[cfg(feature = "rocksdb")]
        Engine::Rocksdb => EmbeddedStore::restore_rocksdb(&data_dir, &file, check).await?,
    };
    tracing::info!(revision, data_dir = %data_dir.display(), "restored the snapshot");
    Ok(())
}
