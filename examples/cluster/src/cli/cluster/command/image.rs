//! The `cluster image` subcommands, which manage the container images of the local node.

mod named;
mod node;
mod output;

use std::fs::File;
use std::io;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use kube_cluster_programs::node_role::images::archive::{ImageArchive, image_name};
use kube_cluster_programs::node_role::images::protocol::ImageRequest;
use kube_cluster_programs::stdio;
use kube_node::seam::ImageStatus;
use tokio_util::sync::CancellationToken;

pub(super) use self::named::load_into;
use self::node::NodeConnection;
pub(super) use self::output::format_size;
use super::named::ClustersDirFlag;

/// Manage the container images of the node on this machine.
#[derive(Args, Clone, Debug)]
#[command(mut_args = |arg| arg.global(true))]
pub(super) struct ImageCommand {
    #[command(subcommand)]
    action: ImageAction,
    /// The data directory of the cluster or joined node on this machine.
    #[arg(long, default_value_os_t = host::default_data_dir(), value_parser = host::absolute, value_name = "DIR")]
    data_dir: PathBuf,
    /// Act on all nodes of this named cluster instead. Without a data directory, load and list use that of the current context.
    #[arg(long, conflicts_with = "data_dir", value_name = "NAME")]
    cluster: Option<String>,
    #[command(flatten)]
    clusters_dir: ClustersDirFlag,
}

#[derive(Subcommand, Clone, Debug)]
enum ImageAction {
    /// Import images: `docker save IMAGE | cluster image load`.
    #[command(visible_alias = "import")]
    Load {
        /// Archives of `docker save` or of OCI layouts (plain, gzip or zstd), or OCI layout directories; `-`
        /// reads standard input. Any other name is an image for `docker save` or `podman save`.
        #[arg(default_value = "-", value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// List images.
    #[command(visible_alias = "ls")]
    List,
    /// Remove images with all their names. Containers created from them keep running.
    #[command(visible_alias = "rm")]
    Remove {
        /// Names or IDs of the images to remove.
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
    },
}

impl ImageCommand {
    pub(super) async fn run(self, shutdown: CancellationToken) -> Result<(), Failure> {
        in_thread(&shutdown, move || self.run_blocking()).await
    }

    fn run_blocking(&self) -> Result<(), Failure> {
        // Only `load` and `list` default to the current context. `remove` acts on a named cluster only by its name.
        let follows_context = matches!(self.action, ImageAction::Load { .. } | ImageAction::List);
        let cluster = match &self.cluster {
            Some(name) => Some(self.clusters_dir.clusters().open(name)?),
            None if follows_context => self.clusters_dir.announce_current_cluster(&self.data_dir),
            None => None,
        };
        if let Some(cluster) = cluster {
            return named::run(&self.action, &cluster);
        }

        match &self.action {
            ImageAction::List => {
                let images = self.connect()?.request(&ImageRequest::List)?;
                stdio::print(output::format_table(&images));
            }
            ImageAction::Load { files } => {
                for file in files {
                    print_images("Loaded", &self.load(file)?);
                }
            }
            ImageAction::Remove { images } => {
                for image in images {
                    let removed = self.connect()?.request(&ImageRequest::Remove(image.clone()))?;
                    print_images("Removed", &removed);
                }
            }
        }
        Ok(())
    }

    /// Loads the images of a directory, of standard input, of Docker or Podman, or of a file.
    fn load(&self, path: &Path) -> Result<Vec<ImageStatus>, Failure> {
        refuse_terminal(path)?;

        // The node reads a directory itself, from another working directory.
        if path.is_dir() {
            let connection = self.connect()?;
            let dir = path.canonicalize().map_err(|error| format!("{}: {error}", path.display()))?;
            return connection.request(&ImageRequest::LoadFolder(dir));
        }
        if path == "-" {
            return self.connect()?.load_stream(io::stdin(), Path::new("stdin"), None);
        }
        if image_name(path).is_some() {
            return self.connect()?.load(&ImageArchive::open(path, &self.data_dir)?);
        }

        // The size serves only the progress bar, and a pipe has none.
        let file = File::open(path).map_err(|error| format!("{}: {error}", path.display()))?;
        let size = match file.metadata() {
            Ok(metadata) if metadata.is_file() => Some(metadata.len()),
            _ => None,
        };
        self.connect()?.load_stream(file, path, size)
    }

    fn connect(&self) -> Result<NodeConnection, Failure> {
        let Some(connection) = NodeConnection::open(&self.data_dir)? else {
            let dir = self.data_dir.display();
            let remedy = "start it first, or set --data-dir (as root, if it runs as root) or --cluster";
            return Err(format!("no node with real containers is running in {dir}: {remedy}").into());
        };
        Ok(connection)
    }
}

/// Runs blocking work on a plain thread, because shutdown on Ctrl-C would wait for a tokio blocking thread.
pub(super) async fn in_thread<T: Send + 'static>(
    shutdown: &CancellationToken,
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || sender.send(work()));

    match shutdown.run_until_cancelled(receiver).await {
        Some(received) => received?,
        None => Err("interrupted".into()),
    }
}

/// Fails if the archive is to come from a terminal, where the command would wait without saying why.
fn refuse_terminal(source: &Path) -> Result<(), Failure> {
    if source == "-" && io::stdin().is_terminal() {
        return Err("name a file, or pipe an archive in: docker save IMAGE | cluster image load".into());
    }
    Ok(())
}

fn print_images(verb: &str, images: &[ImageStatus]) {
    for image in images {
        for name in output::image_names(image) {
            stdio::print_line(format!("{verb} {name} ({})", format_size(image.size)));
        }
    }
}
