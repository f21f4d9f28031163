//! Imports the control plane image into containerd with `ctr`, since CRI can only pull images.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_node::internal::image::{ImageFile, Source};
use kube_node::seam::ImageService;
use ring::digest::{Context, SHA256, digest};
use serde_json::json;
use tar::{EntryType, Header};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::node::demo_image::{ROLES, role_files};

const LIST_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const REQUIREMENT: &str = "under CRI, the control plane's static pods need containerd and its `ctr`";

/// The reason why containerd does not get the image.
#[derive(Debug, thiserror::Error)]
enum ImportError {
    /// `ctr` cannot be started, or its input cannot be written.
    #[error("{}: ctr: {cause}", REQUIREMENT)]
    Io {
        #[source]
        cause: io::Error,
    },
    #[error("{}: {stderr}", REQUIREMENT)]
    CtrFailed { stderr: String },
    /// `ctr` has succeeded, but CRI does not report the image within [`LIST_TIMEOUT`].
    #[error("containerd does not list {}", ROLES)]
    NotListed,
}

/// Checks that `ctr` reaches a containerd at `socket`.
pub async fn check(socket: &Path) -> Result<(), Failure> {
    let mut command = ctr(socket);
    command.arg("version");
    let output = spawn_blocking(move || command.output()).await?;
    Ok(ensure_success(output)?)
}

/// Imports the image [`ROLES`], unless containerd has that of this executable.
pub async fn import_roles(socket: &Path, images: &dyn ImageService) -> Result<(), Failure> {
    let archive = spawn_blocking(|| ImageArchive::new(role_files()?)).await??;
    let id = format!("sha256:{}", hex::encode(digest(&SHA256, archive.config.as_bytes())));
    if has_roles_image(images, &id).await {
        tracing::debug!(%id, "skipping the import of {ROLES}, which containerd has already");
        return Ok(());
    }

    // CRI unpacks the image with its own snapshotter, which need not be the default of `ctr`.
    let mut command = ctr(socket);
    command.args(["images", "import", "--no-unpack", "-"]);
    let output = spawn_blocking(move || archive.pipe_into(command)).await?;
    ensure_success(output)?;

    let listed = async {
        while !has_roles_image(images, &id).await {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(LIST_TIMEOUT, listed).await.map_err(|_elapsed| ImportError::NotListed.into())
}

/// Whether CRI lists [`ROLES`] with this image ID. A failed request counts as a missing image.
async fn has_roles_image(images: &dyn ImageService, id: &str) -> bool {
    matches!(images.status(ROLES).await, Ok(Some(image)) if image.id == id)
}

fn ctr(socket: &Path) -> Command {
    let mut command = Command::new("ctr");
    command.arg("--address").arg(socket).args(["--namespace", "k8s.io", "--timeout", "5m"]);
    command
}

fn ensure_success(output: io::Result<Output>) -> Result<(), ImportError> {
    let output = output.map_err(|cause| ImportError::Io { cause })?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        return Err(ImportError::CtrFailed { stderr });
    }
    Ok(())
}

/// An image of one layer, in the format of `docker save`. The files are read twice, to keep them out of memory.
struct ImageArchive {
    files: Vec<ImageFile>,
    layer_bytes: u64,
    config: String,
}

impl ImageArchive {
    fn new(files: Vec<ImageFile>) -> io::Result<Self> {
        let mut layer = DigestWriter { digest: Context::new(&SHA256), bytes: 0 };
        write_tar(&files, &mut layer)?;

        let architecture = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        let diff_id = format!("sha256:{}", hex::encode(layer.digest.finish()));
        let config = json!({
            "architecture": architecture,
            "os": "linux",
            "config": {"Env": ["PATH=/bin"]},
            "rootfs": {"type": "layers", "diff_ids": [diff_id]},
        });
        Ok(Self { files, layer_bytes: layer.bytes, config: config.to_string() })
    }

    fn pipe_into(&self, mut command: Command) -> io::Result<Output> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        let written = match child.stdin.take() {
            Some(input) => self.write(input),
            None => Ok(()),
        };

        // A failed command explains more than the broken pipe does.
        let output = child.wait_with_output()?;
        if output.status.success() {
            written?;
        }
        Ok(output)
    }

    fn write(&self, mut output: impl Write) -> io::Result<()> {
        // The layer is a tar file within this one. Its header is written by hand, so that its content can be streamed.
        let mut layer = header(EntryType::Regular, 0o644, self.layer_bytes);
        layer.set_path("layer.tar")?;
        layer.set_cksum();
        output.write_all(layer.as_bytes())?;
        write_tar(&self.files, &mut output)?;

        let manifest = json!([{
            "Config": "config.json",
            "RepoTags": [format!("{ROLES}:latest")],
            "Layers": ["layer.tar"],
        }]);
        let documents =
            [text_file("config.json", self.config.clone()), text_file("manifest.json", manifest.to_string())];
        write_tar(&documents, output)
    }
}

fn text_file(name: &str, text: String) -> ImageFile {
    ImageFile { path: name.into(), source: Source::Bytes(text.into()), mode: 0o644 }
}

fn write_tar(files: &[ImageFile], output: impl Write) -> io::Result<()> {
    let mut tar = tar::Builder::new(output);
    for ImageFile { path, source, mode } in files {
        let path = path.trim_prefix("/");
        let regular = |size| header(EntryType::Regular, *mode, size);

        match source {
            Source::Host(host_path) => {
                let file = File::open(host_path)?;
                tar.append_data(&mut regular(file.metadata()?.len()), path, file)?;
            }
            Source::Bytes(bytes) => tar.append_data(&mut regular(bytes.len() as u64), path, &bytes[..])?,
            Source::Link(target) => {
                tar.append_link(&mut header(EntryType::Symlink, *mode, 0), path, target)?
            }
            _ => return Err(io::ErrorKind::Unsupported.into()),
        }
    }
    tar.finish()
}

fn header(kind: EntryType, mode: u32, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size);
    header
}

struct DigestWriter {
    digest: Context,
    bytes: u64,
}

impl Write for DigestWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.digest.update(bytes);
        self.bytes += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
