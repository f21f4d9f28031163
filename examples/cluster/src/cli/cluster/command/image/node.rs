//! The client of one node's image socket.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::node_role::images::archive::ImageArchive;
use kube_cluster_programs::node_role::images::protocol::{ImageReply, ImageRequest, with_socket_path};
use kube_node::seam::ImageStatus;

use super::output::ProgressBar;

/// A connection to a node, which serves one request.
pub(super) struct NodeConnection(UnixStream);

impl NodeConnection {
    /// Connects to the node in `data_dir`. Returns `None` if it is not running.
    pub(super) fn open(data_dir: &Path) -> Result<Option<Self>, Failure> {
        match with_socket_path(data_dir, |path| UnixStream::connect(path)) {
            Ok(stream) => Ok(Some(Self(stream))),
            Err(error)
                if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) =>
            {
                Ok(None)
            }
            Err(error) => Err(format!("{}: {error}", data_dir.display()).into()),
        }
    }

    pub(super) fn request(mut self, request: &ImageRequest) -> Result<Vec<ImageStatus>, Failure> {
        self.send(request)?;

        match request {
            ImageRequest::LoadFolder(_) => self.receive(&ProgressBar::on_terminal(None)),
            _ => self.receive(&ProgressBar::default()),
        }
    }

    pub(super) fn load(self, archive: &ImageArchive) -> Result<Vec<ImageStatus>, Failure> {
        let file = archive.reader()?;
        let size = file.metadata()?.len();
        self.load_stream(file, &archive.origin, Some(size))
    }

    pub(super) fn load_stream(
        mut self,
        mut archive: impl Read + Send + 'static,
        origin: &Path,
        size: Option<u64>,
    ) -> Result<Vec<ImageStatus>, Failure> {
        self.send(&ImageRequest::Load(origin.to_owned()))?;

        // The node reports its progress while it reads, so the archive is sent from another thread.
        let mut stream = self.0.try_clone()?;
        std::thread::spawn(move || {
            // A failed copy needs no report here, because the node reports a truncated archive.
            let _ = io::copy(&mut archive, &mut stream);
            stream.shutdown(Shutdown::Write)
        });
        self.receive(&ProgressBar::on_terminal(size))
    }

    fn send(&mut self, request: &ImageRequest) -> io::Result<()> {
        writeln!(self.0, "{}", serde_json::to_string(request)?)
    }

    /// Reads the replies, one on each line, up to the final one. A broken connection counts as a stopped node.
    fn receive(self, bar: &ProgressBar) -> Result<Vec<ImageStatus>, Failure> {
        for line in BufReader::new(self.0).lines().map_while(Result::ok) {
            match serde_json::from_str(&line)? {
                ImageReply::Progress { received, extracted, layers } => bar.draw(received, extracted, layers),
                ImageReply::Images(images) => return Ok(images),
                ImageReply::Error(message) => return Err(RequestError::Failed { message }.into()),
            }
        }
        Err(RequestError::NodeStopped.into())
    }
}

/// The reason why a node has not completed a request.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    /// The node has replied with an error, which the protocol carries as text.
    #[error("{message}")]
    Failed { message: String },
    /// The connection has ended before the final reply.
    #[error("the node has stopped")]
    NodeStopped,
}
