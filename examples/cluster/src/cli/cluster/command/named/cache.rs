//! The `cluster cache` subcommands.

use clap::{Args, Subcommand};
use kube_cluster_compose::Failure;
use kube_cluster_machine::internal::{CachedLayer, cached_layers, prune_layers};
use kube_cluster_programs::table::format_table;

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
    /// Runs the command, and returns the text to print. Performs blocking I/O.
    pub(super) fn run(self) -> Result<String, Failure> {
        let clusters = self.dir.clusters();
        match self.action {
            CacheAction::List => {
                let rows = cached_layers(&clusters)?.into_iter().map(layer_row);
                Ok(format_table(["LAYER", "SIZE", "CLUSTERS"], rows))
            }
            CacheAction::Prune => {
                let bytes = prune_layers(&clusters)?.iter().map(|layer| layer.bytes).sum();
                Ok(format!("freed {}", format_size(bytes)))
            }
        }
    }
}

fn layer_row(layer: CachedLayer) -> [String; 3] {
    let clusters: Vec<String> = layer.clusters.into_iter().collect();
    [layer.id, format_size(layer.bytes), clusters.join(",")]
}
