//! `cluster image`: the images of the node that runs on this machine.
#![expect(clippy::print_stdout, reason = "the answer is for a person or a script")]

mod show;

use std::fs::File;
use std::io;
use std::io::{BufRead, BufReader, IsTerminal, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use kube_cluster_programs::node_role::images::protocol::{Reply, Request, at_socket};
use kube_node::seam::ImageStatus;
use tokio_util::sync::CancellationToken;

use self::show::Bar;

/// What to do, and on which node.
#[derive(Args, Clone, Debug)]
pub(super) struct ImageCommand {
    #[command(subcommand)]
    action: Action,
    /// The data directory of the cluster or joined node on this machine.
    #[arg(long, global = true, default_value_os_t = host::default_data_dir(), value_parser = host::absolute, value_name = "DIR")]
    data_dir: PathBuf,
}

#[derive(Subcommand, Clone, Debug)]
enum Action {
    /// Import images: `docker save IMAGE | cluster image load`.
    #[command(visible_alias = "import")]
    Load {
        /// Archives of `docker save` or of OCI layouts (plain, gzip or zstd), or OCI layout folders; `-` is standard input.
        #[arg(default_value = "-", value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// List images.
    #[command(visible_alias = "ls")]
    List,
    /// Remove images with all their names. Containers made from them keep running.
    #[command(visible_alias = "rm")]
    Remove {
        /// Names or ids.
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
    },
}

type Archive = Box<dyn Read + Send>;

impl ImageCommand {
    pub(super) async fn run(self, shutdown: CancellationToken) -> Result<(), Failure> {
        let (sender, ended) = tokio::sync::oneshot::channel();
        // Not one of tokio's threads, which Ctrl-C would have to wait for.
        std::thread::spawn(move || sender.send(self.act()));
        shutdown.run_until_cancelled(ended).await.ok_or("interrupted")??
    }

    fn act(&self) -> Result<(), Failure> {
        match &self.action {
            // Whoever reads only the first lines may close the pipe.
            Action::List => {
                _ = io::stdout()
                    .write_all(show::table(&self.ask(&Request::List, None, &Bar::default())?).as_bytes())
            }
            Action::Load { files } => {
                files.iter().try_for_each(|file| self.load(file).map(|images| say("Loaded", &images)))?
            }
            Action::Remove { images } => {
                for image in images {
                    say("Removed", &self.ask(&Request::Remove(image.clone()), None, &Bar::default())?);
                }
            }
        }
        Ok(())
    }

    fn load(&self, path: &Path) -> Result<Vec<ImageStatus>, Failure> {
        let named = |error: io::Error| format!("{}: {error}", path.display());
        if path.is_dir() {
            return self.ask(
                &Request::LoadFolder(path.canonicalize().map_err(named)?),
                None,
                &Bar::on_terminal(None),
            );
        }
        if path != Path::new("-") {
            let file = File::open(path).map_err(named)?;
            let size = file.metadata().ok().filter(|meta| meta.is_file()).map(|meta| meta.len());
            return self.ask(&Request::Load(path.to_owned()), Some(Box::new(file)), &Bar::on_terminal(size));
        }
        if io::stdin().is_terminal() {
            return Err("name a file, or pipe an archive in: docker save IMAGE | cluster image load".into());
        }
        self.ask(&Request::Load("stdin".into()), Some(Box::new(io::stdin())), &Bar::on_terminal(None))
    }

    fn ask(
        &self,
        request: &Request,
        archive: Option<Archive>,
        bar: &Bar,
    ) -> Result<Vec<ImageStatus>, Failure> {
        let mut stream = self.connect()?;
        writeln!(stream, "{}", serde_json::to_string(request)?)?;
        if let Some(mut archive) = archive {
            let mut stream = stream.try_clone()?;
            std::thread::spawn(move || {
                // The node says what is wrong with an archive that ends early.
                let _as_far_as_it_goes = io::copy(&mut archive, &mut stream);
                stream.shutdown(Shutdown::Write)
            });
        }
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            match serde_json::from_str(&line)? {
                Reply::Progress { received, extracted, layers } => bar.draw(received, extracted, layers),
                Reply::Images(images) => return Ok(images),
                Reply::Error(text) => return Err(text.into()),
            }
        }
        Err("the node has stopped".into())
    }

    fn connect(&self) -> Result<UnixStream, String> {
        let dir = self.data_dir.display();
        at_socket(&self.data_dir, |path| UnixStream::connect(path)).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
                format!("no node with real containers is running in {dir}: start it first, or set --data-dir (as root, if it runs as root)")
            }
            _ => format!("{dir}: {error}"),
        })
    }
}

fn say(done: &str, images: &[ImageStatus]) {
    for (name, image) in
        images.iter().flat_map(|image| show::names(image).into_iter().map(move |name| (name, image)))
    {
        println!("{done} {name} ({})", show::size(image.size));
    }
}
