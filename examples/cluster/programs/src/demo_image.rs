//! The demo image: this program and the libraries it is linked with, under the names of [`crate::demo`].

use kube_cluster_compose::Failure;
use kube_node::image::{ImageConfig, ImageFile, ImageStore, Source, program_files};

/// The image's name.
pub const NAME: &str = "localhost/demo";

/// The image of the roles of a control plane, which are this program too.
pub const ROLES: &str = "localhost/cluster";

/// Makes the image, or finds it unchanged, in a few milliseconds: the files are shared with the host, not copied.
///
/// # Errors
/// If a file of this program can't be read or linked.
pub async fn build(images: &ImageStore) -> Result<(), Failure> {
    make(images, NAME, "demo", crate::demo::names()).await
}

/// The same for [`ROLES`].
///
/// # Errors
/// If a file of this program can't be read or linked.
pub async fn build_roles(images: &ImageStore) -> Result<(), Failure> {
    make(images, ROLES, "cluster", crate::binaries::names()).await
}

/// Makes an image with this program under a name of its own, which is started by default, and others.
async fn make(
    images: &ImageStore,
    image: &str,
    own: &str,
    names: impl Iterator<Item = &'static str>,
) -> Result<(), Failure> {
    let program = std::env::current_exe()?;
    let path = format!("/bin/{own}");
    let mut files =
        vec![ImageFile { path: path.clone().into(), source: Source::Host(program.clone()), mode: 0o755 }];
    for (path, real) in program_files(&program)? {
        files.push(ImageFile { path, source: Source::Host(real), mode: 0o755 });
    }
    for name in names.filter(|name| *name != own) {
        files.push(ImageFile {
            path: format!("/bin/{name}").into(),
            source: Source::Link(own.into()),
            mode: 0o755,
        });
    }
    for folder in ["/tmp/.keep", "/etc/.keep"] {
        files.push(ImageFile { path: folder.into(), source: Source::Bytes(Vec::new()), mode: 0o644 });
    }
    let config = ImageConfig {
        entrypoint: Vec::new(),
        cmd: vec![path],
        env: vec!["PATH=/bin".into()],
        working_dir: "/".into(),
        ..ImageConfig::default()
    };
    images.build(image, files, config).await?;
    Ok(())
}
