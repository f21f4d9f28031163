//! Builds container images from host files.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use kube_node_seam::image_name::normalize;
use kube_node_seam::{Error, Result};

use super::layer::digest_of;
use super::record::{Image, ImageConfig};
use super::store::{ImageStore, blocking};

/// The source of an [`ImageFile`]'s content.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Source {
    /// A host file, hard-linked into the image if possible and copied otherwise.
    Host(PathBuf),
    /// In-memory file content.
    Bytes(Vec<u8>),
    /// A symlink with the given target.
    Link(PathBuf),
}

/// A file to include in a built image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageFile {
    /// The absolute path in the image. Missing parent directories are created with mode 0755.
    pub path: PathBuf,
    /// The source of the file's content.
    pub source: Source,
    /// The permission bits. Ignored for symlinks.
    pub mode: u32,
}

impl ImageStore {
    /// Builds a single-layer image from `files`, tags it `name` and returns its ID. Host files are not read:
    /// the ID derives from their names, sizes and modification times, so rebuilding an unchanged image costs
    /// a few syscalls. Hard-linked files must be replaced rather than rewritten in place, as compilers and
    /// package managers do.
    ///
    /// ```no_run
    /// # async fn example(store: kube_node_runtime::image::ImageStore) -> Result<(), Box<dyn std::error::Error>> {
    /// use kube_node_runtime::image::{ImageConfig, ImageFile, Source, program_files};
    ///
    /// let program = std::env::current_exe()?;
    /// let mut files = vec![ImageFile { path: "/demo".into(), source: Source::Host(program.clone()), mode: 0o755 }];
    /// for (path, real) in program_files(&program)? {
    ///     files.push(ImageFile { path, source: Source::Host(real), mode: 0o755 });
    /// }
    /// let config = ImageConfig { entrypoint: vec!["/demo".into()], ..ImageConfig::default() };
    /// store.build("localhost/demo", files, config).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if a file is missing or the layer cannot be written.
    pub async fn build(&self, name: &str, files: Vec<ImageFile>, config: ImageConfig) -> Result<String> {
        let store = self.clone();
        let name = normalize(name);
        blocking(move || store.build_blocking(name, &files, config)).await
    }

    fn build_blocking(&self, name: String, files: &[ImageFile], config: ImageConfig) -> Result<String> {
        let fingerprint = fingerprint(files).map_err(Error::io(format!("build image {name}")))?;
        let layer = digest_of(fingerprint.as_bytes());

        // The lease keeps garbage collection and other builds away until the image is in the index.
        let lease = self.lease(&layer);
        let _guard = lease.blocking_lock();
        let size = if self.layer_dir(&layer).is_dir() {
            self.recover_layer(&layer)
        } else {
            self.build_layer(&name, &layer, files)?
        };

        let config_json =
            serde_json::to_string(&config).map_err(|error| Error::Invalid(error.to_string()))?;
        let id = digest_of(format!("{layer} {config_json}").as_bytes());
        let image = Image {
            id: id.clone(),
            tags: [name].into(),
            layers: vec![layer],
            size,
            config,
            ..Image::default()
        };
        self.add(image)?;
        Ok(id)
    }

    /// Creates the layer of the image `name`, and returns its size.
    fn build_layer(&self, name: &str, layer: &str, files: &[ImageFile]) -> Result<u64> {
        let dir = self.temp_path("build");
        match write_files(&dir, files) {
            Ok(size) => {
                self.commit_layer(&dir, layer, size)?;
                Ok(size)
            }
            Err(source) => {
                // A partial copy would keep the disk full. If it cannot be removed, the next start removes it.
                let _ = fs::remove_dir_all(&dir);
                Err(Error::Io { operation: format!("build image {name}"), source })
            }
        }
    }
}

/// Computes a fingerprint of an image's files, using only metadata for host files.
fn fingerprint(files: &[ImageFile]) -> io::Result<String> {
    let mut text = String::new();
    for file in files {
        let content = match &file.source {
            Source::Host(path) => {
                let meta = fs::metadata(path)?;
                format!("{path:?} {} {} {} {}", meta.len(), meta.mtime(), meta.mtime_nsec(), meta.ino())
            }
            Source::Bytes(bytes) => digest_of(bytes),
            Source::Link(target) => format!("-> {target:?}"),
        };
        text.push_str(&format!("{:?} {:o} {content}\n", file.path, file.mode));
    }
    Ok(text)
}

/// Writes the files into `dir` and syncs them. Returns their total size.
fn write_files(dir: &Path, files: &[ImageFile]) -> io::Result<u64> {
    ensure_dir(dir)?;

    let mut size = 0;
    for file in files {
        // A `..` would lead out of the layer.
        let relative = file.path.trim_prefix("/");
        if relative.components().any(|part| !matches!(part, Component::Normal(_))) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("{}: not a plain absolute path", file.path.display()),
            ));
        }

        // Unlike `create_dir_all`, this gives each parent its mode regardless of the umask.
        let mut parent = dir.to_owned();
        for part in relative.parent().unwrap_or(Path::new("")) {
            parent.push(part);
            ensure_dir(&parent)?;
        }
        size += write_file(&file.source, &dir.join(relative), file.mode)?;
    }

    fsync_tree(dir)?;
    Ok(size)
}

/// Fsyncs a directory tree file by file. There are only a few dozen files, most of them already on disk,
/// whereas syncing the whole filesystem could wait for many unrelated writes.
fn fsync_tree(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            fsync_tree(&entry.path())?;
        } else if kind.is_file() {
            fs::File::open(entry.path())?.sync_all()?;
        }
    }
    fs::File::open(dir)?.sync_all()
}

fn ensure_dir(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
        Ok(()) => fs::set_permissions(path, fs::Permissions::from_mode(0o755)),
    }
}

fn write_file(source: &Source, target: &Path, mode: u32) -> io::Result<u64> {
    match source {
        Source::Link(to) => {
            std::os::unix::fs::symlink(to, target)?;
            Ok(0)
        }
        Source::Bytes(bytes) => {
            fs::write(target, bytes)?;
            fs::set_permissions(target, fs::Permissions::from_mode(mode))?;
            Ok(bytes.len() as u64)
        }
        Source::Host(path) => link_or_copy(path, target, mode),
    }
}

/// Hard-links a host file to `target` if possible, and copies it otherwise. Returns its size.
fn link_or_copy(path: &Path, target: &Path, mode: u32) -> io::Result<u64> {
    // `/proc/self/exe` stays readable after its file has been replaced, but has no real path then.
    let real = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let meta = fs::metadata(&real)?;

    // A hard link shares the host file's mode and owner, so they must already be right.
    let can_link = meta.mode() & 0o7777 == mode && meta.uid() == 0;
    if can_link && fs::hard_link(&real, target).is_ok() {
        return Ok(meta.len());
    }

    fs::copy(&real, target)?;
    fs::set_permissions(target, fs::Permissions::from_mode(mode))?;
    Ok(meta.len())
}
