//! The `cluster image` subcommands, which manage the container images of the local node.
#![expect(clippy::print_stdout, reason = "the answer is for a person or a script")]

mod output;

use std::fs::File;
use std::io;
use std::io::{BufRead, BufReader, IsTerminal, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use kube_cluster_programs::node_role::images::protocol::{ImageReply, ImageRequest, with_socket_path};
use kube_node::seam::ImageStatus;
use tokio_util::sync::CancellationToken;

use self::output::ProgressBar;

/// Manage the container images of the node on this machine.
#[derive(Args, Clone, Debug)]
pub(super) struct ImageCommand {
    #[command(subcommand)]
    action: ImageAction,
    /// The data directory of the cluster or joined node on this machine.
    #[arg(long, global = true, default_value_os_t = host::default_data_dir(), value_parser = host::absolute, value_name = "DIR")]
    data_dir: PathBuf,
}

#[derive(Subcommand, Clone, Debug)]
enum ImageAction {
    /// Import images: `docker save IMAGE | cluster image load`.
    #[command(visible_alias = "import")]
    Load {
        /// Archives of `docker save` or of OCI layouts (plain, gzip or zstd), or OCI layout directories; `-`
        /// reads standard input.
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

type ArchiveReader = Box<dyn Read + Send>;

impl ImageCommand {
    pub(super) async fn run(self, shutdown: CancellationToken) -> Result<(), Failure> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        // Uses a plain thread, because shutdown on Ctrl-C would wait for a tokio blocking thread.
        std::thread::spawn(move || sender.send(self.run_blocking()));
        shutdown.run_until_cancelled(receiver).await.ok_or("interrupted")??
    }

    fn run_blocking(&self) -> Result<(), Failure> {
        match &self.action {
            // Ignores write errors, because a reader such as `head` may close the pipe early.
            ImageAction::List => {
                _ = io::stdout().write_all(
                    output::format_table(&self.send_request(
                        &ImageRequest::List,
                        None,
                        &ProgressBar::default(),
                    )?)
                    .as_bytes(),
                )
            }
            ImageAction::Load { files } => files
                .iter()
                .try_for_each(|file| self.load(file).map(|images| print_images("Loaded", &images)))?,
            ImageAction::Remove { images } => {
                for image in images {
                    print_images(
                        "Removed",
                        &self.send_request(
                            &ImageRequest::Remove(image.clone()),
                            None,
                            &ProgressBar::default(),
                        )?,
                    );
                }
            }
        }
        Ok(())
    }

    fn load(&self, path: &Path) -> Result<Vec<ImageStatus>, Failure> {
        let with_path = |error: io::Error| format!("{}: {error}", path.display());
        if path.is_dir() {
            return self.send_request(
                &ImageRequest::LoadFolder(path.canonicalize().map_err(with_path)?),
                None,
                &ProgressBar::on_terminal(None),
            );
        }
        if path != Path::new("-") {
            let file = File::open(path).map_err(with_path)?;
            let size = file.metadata().ok().filter(|meta| meta.is_file()).map(|meta| meta.len());
            return self.send_request(
                &ImageRequest::Load(path.to_owned()),
                Some(Box::new(file)),
                &ProgressBar::on_terminal(size),
            );
        }
        if io::stdin().is_terminal() {
            return Err("name a file, or pipe an archive in: docker save IMAGE | cluster image load".into());
        }
        self.send_request(
            &ImageRequest::Load("stdin".into()),
            Some(Box::new(io::stdin())),
            &ProgressBar::on_terminal(None),
        )
    }

    fn send_request(
        &self,
        request: &ImageRequest,
        archive: Option<ArchiveReader>,
        bar: &ProgressBar,
    ) -> Result<Vec<ImageStatus>, Failure> {
        let mut stream = self.connect()?;
        writeln!(stream, "{}", serde_json::to_string(request)?)?;
        if let Some(mut archive) = archive {
            let mut stream = stream.try_clone()?;
            std::thread::spawn(move || {
                // Ignores copy errors, because the node reports a truncated archive.
                let _copy_result = io::copy(&mut archive, &mut stream);
                stream.shutdown(Shutdown::Write)
            });
        }
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            match serde_json::from_str(&line)? {
                ImageReply::Progress { received, extracted, layers } => bar.draw(received, extracted, layers),
                ImageReply::Images(images) => return Ok(images),
                ImageReply::Error(text) => return Err(text.into()),
            }
        }
        Err("the node has stopped".into())
    }

    fn connect(&self) -> Result<UnixStream, String> {
        let dir = self.data_dir.display();
        with_socket_path(&self.data_dir, |path| UnixStream::connect(path)).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
                format!("no node with real containers is running in {dir}: start it first, or set --data-dir (as root, if it runs as root)")
            }
            _ => format!("{dir}: {error}"),
        })
    }
}

fn print_images(verb: &str, images: &[ImageStatus]) {
    for (name, image) in
        images.iter().flat_map(|image| output::image_names(image).into_iter().map(move |name| (name, image)))
    {
        println!("{verb} {name} ({})", output::format_size(image.size));
    }
}
