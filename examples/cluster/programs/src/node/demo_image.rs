//! Builds the demo image from this executable and its shared libraries, installed under the command names in
//! [`demo`](crate::demo).

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;

use kube_cluster_compose::Failure;
use kube_node::internal::image::{ImageConfig, ImageFile, ImageStore, Source, program_files};
use parking_lot::Mutex;

/// The name of the demo image.
pub const NAME: &str = "localhost/demo";

/// The name of the image for the control plane components, which are also this executable.
pub const ROLES: &str = "localhost/cluster";

/// The names under which [`ROLES`] has the executable.
pub(crate) const ROLE_COMMANDS: [&str; 6] =
    ["etcd", "etcdctl", "kube-apiserver", "kube-controller-manager", "kube-dns", "kube-scheduler"];

/// The path that the executable had when this process built an image, by the image's ID.
static BUILT: Mutex<BTreeMap<String, PathBuf>> = Mutex::new(BTreeMap::new());

/// Builds the demo image, unless an identical one exists. Takes a few milliseconds, because the files are
/// shared with the host instead of copied.
///
/// # Errors
/// Fails if the executable or one of its libraries cannot be read or linked.
pub async fn build(images: &ImageStore) -> Result<(), Failure> {
    build_image(images, NAME, "demo", files("demo", crate::node::demo::names())?).await
}

/// Builds the control plane image, [`ROLES`].
///
/// # Errors
/// Fails if the executable or one of its libraries cannot be read or linked.
pub async fn build_roles(images: &ImageStore) -> Result<(), Failure> {
    build_image(images, ROLES, "cluster", role_files()?).await
}

pub(crate) fn role_files() -> std::io::Result<Vec<ImageFile>> {
    files("cluster", ROLE_COMMANDS.into_iter())
}

/// Returns an image's files: this executable as `/bin/<command>`, its libraries, and symlinks to it for `names`.
fn files(command: &str, names: impl Iterator<Item = &'static str>) -> std::io::Result<Vec<ImageFile>> {
    let program = executable();
    let path = format!("/bin/{command}");
    let mut files = vec![ImageFile { path: path.into(), source: Source::Host(program.clone()), mode: 0o755 }];
    for (path, real) in program_files(&program)? {
        files.push(ImageFile { path, source: Source::Host(real), mode: 0o755 });
    }
    for name in names.filter(|name| *name != command) {
        files.push(ImageFile {
            path: format!("/bin/{name}").into(),
            source: Source::Link(command.into()),
            mode: 0o755,
        });
    }
    for keep_file in ["/tmp/.keep", "/etc/.keep"] {
        files.push(ImageFile { path: keep_file.into(), source: Source::Bytes(Vec::new()), mode: 0o644 });
    }
    Ok(files)
}

/// Returns a path to the running binary, which an installer may have replaced.
fn executable() -> PathBuf {
    std::env::current_exe().ok().filter(|path| path.exists()).unwrap_or_else(|| "/proc/self/exe".into())
}

async fn build_image(
    images: &ImageStore,
    image: &str,
    command: &str,
    files: Vec<ImageFile>,
) -> Result<(), Failure> {
    // The same binary from another path would get another ID, which replaces the static pods.
    let built_from = images.get(image).and_then(|image| BUILT.lock().get(&image.id).cloned());
    if built_from.is_some_and(|path| path != executable()) {
        return Ok(());
    }

    let config = ImageConfig {
        entrypoint: Vec::new(),
        cmd: vec![format!("/bin/{command}")],
        env: vec!["PATH=/bin".into()],
        working_dir: "/".into(),
        ..ImageConfig::default()
    };
    match images.build(image, files, config).await {
        Ok(id) => {
            BUILT.lock().insert(id, executable());
        }
        // Only a running kubelet frees the disk.
        Err(error) if is_disk_full(&error) && images.get(image).is_some() => {
            tracing::warn!(%error, "{image} keeps the previous binary until a restart with more free space");
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

fn is_disk_full(error: &dyn std::error::Error) -> bool {
    let kind = error.source().and_then(|source| source.downcast_ref()).map(std::io::Error::kind);
    matches!(kind, Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded))
}
