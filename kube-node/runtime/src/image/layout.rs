//! Finds the images in an OCI layout or an extracted `docker save` archive.
//!
//! An OCI layout lists its images in `index.json`, and a `docker save` archive in `manifest.json`. A directory
//! may have both. Their content is untrusted, so each path is resolved within the directory.

use std::path::{Path, PathBuf};
use std::{fs, io};

use kube_node_seam::image_name::{digest_name, normalize, repository};
use kube_shared_base::bounded;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::document::{
    Descriptor, ImageConfigFile, ImageIndex, ImageManifest, MAX_DOCUMENT_BYTES, MAX_INDEX_DEPTH,
    ManifestOrIndex, RawManifest, architecture, decode, foreign_platform,
};
use super::layer::digest_of;
use super::registry::ImageReference;

/// The limit for the configs of all images in an archive, in bytes. Many entries may name the same large one.
const MAX_TOTAL_CONFIG_BYTES: usize = 64 << 20;
/// The extensions of archives, in the order in which they are stripped from a file name.
const ARCHIVE_EXTENSIONS: [&str; 5] = [".gz", ".zst", ".tgz", ".tzst", ".tar"];
/// The number of an image ID's hex digits that tag an unnamed image.
const SHORT_ID_DIGITS: usize = 12;

/// An image found in an OCI layout or `docker save` directory.
pub(super) struct OciLayoutImage {
    pub(super) config: Vec<u8>,
    pub(super) layers: Vec<PathBuf>,
    /// The image's normalized tag and digest references. Never empty.
    pub(super) names: Vec<String>,
}

/// An entry of the `manifest.json` that `docker save` writes.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifest {
    config: PathBuf,
    #[serde(default)]
    repo_tags: Vec<String>,
    #[serde(default)]
    layers: Vec<PathBuf>,
}

/// Returns the images for the host platform, and fails if there are none. Unnamed images are named after `file`.
pub(super) fn images(dir: &Path, file: &str) -> io::Result<Vec<OciLayoutImage>> {
    let stem = archive_stem(file);
    let has_docker_manifest = dir.join("manifest.json").exists();
    let has_oci_index = dir.join("index.json").exists();

    let images = if has_docker_manifest && has_oci_index {
        // The index only adds to `manifest.json`, so an unusable one does not fail the import.
        merge(docker_images(dir, stem)?, oci_images(dir, stem).unwrap_or_default())
    } else if has_docker_manifest {
        docker_images(dir, stem)?
    } else if has_oci_index {
        oci_images(dir, stem)?
    } else {
        return Err(invalid(
            "it has neither manifest.json nor index.json, as `docker save` and OCI layouts have",
        ));
    };

    for name in images.iter().flat_map(|image| &image.names) {
        check_name(name, stem)?;
    }
    for_host_platform(images)
}

fn archive_stem(file: &str) -> &str {
    let mut stem = file;
    for extension in ARCHIVE_EXTENSIONS {
        stem = stem.trim_suffix(extension);
    }
    stem
}

/// Refuses a name that a pull would refuse. One that is made from the file's name need only be printable.
fn check_name(name: &str, stem: &str) -> io::Result<()> {
    let is_from_file = repository(name).strip_prefix("localhost/") == Some(stem);
    if is_from_file && !name.contains(char::is_control) {
        return Ok(());
    }
    if ImageReference::parse(name).is_err() {
        return Err(invalid(format!("{name:?} is no valid image name")));
    }
    Ok(())
}

/// Drops the images of other platforms, and fails if none remains.
fn for_host_platform(images: Vec<OciLayoutImage>) -> io::Result<Vec<OciLayoutImage>> {
    let mut runnable = Vec::new();
    let mut last_skipped = String::new();
    for image in images {
        match foreign_platform(&image.config) {
            None => runnable.push(image),
            Some(platform) => {
                let name = image.names.last().map_or("", String::as_str);
                tracing::warn!(image = name, platform, "skipped an image for another platform");
                last_skipped = format!(": {name} is for {platform}");
            }
        }
    }

    if runnable.is_empty() {
        return Err(invalid(format!("it has no image for linux/{}{last_skipped}", architecture())));
    }
    Ok(runnable)
}

fn docker_images(dir: &Path, stem: &str) -> io::Result<Vec<OciLayoutImage>> {
    let manifests: Vec<DockerManifest> = read_document(dir, "manifest.json")?;
    let mut images = Vec::new();
    let mut config_bytes = 0;

    for manifest in manifests {
        let layers =
            manifest.layers.iter().map(|layer| resolve_within(dir, layer)).collect::<io::Result<_>>()?;
        let config = read_bounded(&resolve_within(dir, &manifest.config)?)?;
        config_bytes += config.len();
        check_total_config_size(config_bytes)?;

        let mut names: Vec<String> = manifest.repo_tags.iter().map(|name| normalize(name)).collect();
        if names.is_empty() {
            let id = digest_of(&config);
            let short_id: String = id.trim_prefix("sha256:").chars().take(SHORT_ID_DIGITS).collect();
            names.push(format!("localhost/{stem}:{short_id}"));
        }
        images.push(OciLayoutImage { config, layers, names });
    }
    Ok(images)
}

/// Combines the images of `manifest.json` and `index.json`. The former has only tags, and of a multi-platform
/// image only the platform of the machine that saved it.
fn merge(mut images: Vec<OciLayoutImage>, indexed: Vec<OciLayoutImage>) -> Vec<OciLayoutImage> {
    // An image that is in both files gets its digest references from the index.
    for image in &mut images {
        for other in &indexed {
            if other.config == image.config {
                image.names.extend(other.names.iter().filter(|name| name.contains('@')).cloned());
            }
        }
    }

    let mut only_indexed = Vec::new();
    for other in indexed {
        let is_known = images.iter().any(|image| image.config == other.config);
        if !is_known && ImageConfigFile::parse(&other.config).is_ok() {
            only_indexed.push(other);
        }
    }

    // The indexed images were chosen for the host platform, so they win the names that both files use.
    for image in &mut images {
        image.names.retain(|name| !only_indexed.iter().any(|other| other.names.contains(name)));
    }
    images.retain(|image| !image.names.is_empty());
    images.extend(only_indexed);
    images
}

fn oci_images(dir: &Path, stem: &str) -> io::Result<Vec<OciLayoutImage>> {
    let index: ImageIndex = read_document(dir, "index.json")?;
    let mut images = Vec::new();
    let mut config_bytes = 0;

    // Process the best platform last, so that it wins a name shared by several manifests.
    for entry in index.compatible_manifests().into_iter().rev() {
        let Some(manifest) = find_manifest(dir, &entry.digest, 0)? else { continue };
        let layers =
            manifest.layers.iter().map(|layer| blob_path(dir, &layer.digest)).collect::<io::Result<_>>()?;
        let config = read_verified(dir, &manifest.config.digest)?;
        config_bytes += config.len();
        check_total_config_size(config_bytes)?;

        // A `localhost/` image is in no registry, so it gets no digest reference.
        let name = normalize(&oci_name(entry, stem));
        let names = if name.starts_with("localhost/") {
            vec![name]
        } else {
            vec![digest_name(&name, &entry.digest), name]
        };
        images.push(OciLayoutImage { config, layers, names });
    }
    Ok(images)
}

/// Returns the image name from an index entry's annotations, using the directory or archive name as the
/// repository if they give only a tag.
fn oci_name(entry: &Descriptor, stem: &str) -> String {
    let full = entry.annotations.get("io.containerd.image.name");
    match full.or_else(|| entry.annotations.get("org.opencontainers.image.ref.name")) {
        Some(name) if name.contains(['/', ':']) => name.clone(),
        Some(tag) => format!("localhost/{stem}:{tag}"),
        None => format!("localhost/{stem}"),
    }
}

/// Resolves a digest to its manifest, following multi-platform indexes.
fn find_manifest(dir: &Path, digest: &str, depth: usize) -> io::Result<Option<ImageManifest>> {
    let document: RawManifest = decode(&read_verified(dir, digest)?)?;
    let index = match document.classify() {
        ManifestOrIndex::Manifest(manifest) => return Ok(Some(manifest)),
        ManifestOrIndex::Index(index) => index,
    };
    if depth >= MAX_INDEX_DEPTH {
        return Ok(None);
    }

    // `docker save` lists every platform of an image, but contains only those that were pulled.
    for entry in index.compatible_manifests() {
        if blob_path(dir, &entry.digest).is_ok() {
            return find_manifest(dir, &entry.digest, depth + 1);
        }
    }
    Ok(None)
}

fn blob_path(dir: &Path, digest: &str) -> io::Result<PathBuf> {
    resolve_within(dir, &Path::new("blobs").join(digest.replacen(':', "/", 1)))
}

fn read_verified(dir: &Path, digest: &str) -> io::Result<Vec<u8>> {
    let bytes = read_bounded(&blob_path(dir, digest)?)?;
    if digest_of(&bytes) != digest {
        return Err(invalid(format!("{digest}: digest mismatch")));
    }
    Ok(bytes)
}

fn read_document<T: DeserializeOwned>(dir: &Path, file: &str) -> io::Result<T> {
    let bytes = read_bounded(&resolve_within(dir, Path::new(file))?)?;
    Ok(decode(&bytes)?)
}

fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let name = path.file_name().unwrap_or_default().display();
    bounded::read(path, MAX_DOCUMENT_BYTES)
        .map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))
}

fn check_total_config_size(total_bytes: usize) -> io::Result<()> {
    if total_bytes > MAX_TOTAL_CONFIG_BYTES {
        let limit = MAX_TOTAL_CONFIG_BYTES >> 20;
        return Err(invalid(format!("the configs of its images are larger than the limit of {limit} MiB")));
    }
    Ok(())
}

/// Resolves a path from a manifest, requiring a regular file under `dir`.
fn resolve_within(dir: &Path, path: &Path) -> io::Result<PathBuf> {
    let resolved =
        fs::canonicalize(dir.join(path)).map_err(|error| invalid(format!("{}: {error}", path.display())))?;
    if !resolved.starts_with(fs::canonicalize(dir)?) || !resolved.is_file() {
        return Err(invalid(format!("{}: path escapes the image", path.display())));
    }
    Ok(resolved)
}

fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}

#[cfg(test)]
mod tests;
