//! The `cluster cache` subcommands.

use clap::{Args, Subcommand};
use kube_cluster_compose::Failure;
use kube_cluster_machine::internal::{CachedLayer, cached_layers, format_table, prune_layers};

use super::ClustersDirFlag;
use crate::cli::cluster::command::image::format_size;

#[derive(Args, Debug)]
#[command(mut_args = |arg| arg.global(true))]
pub(in super::super) struct CacheCommand {
    #[command(subcommand)]
    action: CacheAction,
    #[command(flatten)]
    dir: ClustersDirFlag,
}

#[derive(Subcommand, Debug)]
enum CacheAction {
    /// List the layers, and the clusters that use each.
    List,
    /// Delete the layers that no cluster, running or stopped, uses.
    Prune,
}

impl CacheCommand {
    pub(super) fn run(self) -> Result<String, Failure> {
        let clusters = self.dir.clusters();
        Ok(match self.action {
            CacheAction::List => {
                let row =
                    |it: CachedLayer| [it.id, format_size(it.bytes), Vec::from_iter(it.clusters).join(",")];
                format_table(["LAYER", "SIZE", "CLUSTERS"], cached_layers(&clusters)?.into_iter().map(row))
            }
            CacheAction::Prune => {
                let bytes = prune_layers(&clusters)?.iter().map(|layer| layer.bytes).sum();
                format!("freed {}", format_size(bytes))
            }
        })
    }
}
