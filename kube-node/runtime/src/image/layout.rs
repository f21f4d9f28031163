//! Finds the images in an OCI layout or an extracted `docker save` archive.

use std::path::{Path, PathBuf};
use std::{fs, io};

use kube_node_seam::image_name::{digest_name, normalize, repository};
use kube_shared_base::bounded;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

use super::document::{
    ImageConfigFile, MAX_DOCUMENT_BYTES, ManifestOrIndex, architecture, decode, foreign_platform,
};
use super::layer::format_digest;
use super::registry::ImageReference;

/// The maximum nesting depth of image indexes.
const MAX_INDEX_DEPTH: u8 = 4;
/// The limit for the configs of all images in an archive, in bytes. Many entries may name the same large one.
const MAX_TOTAL_CONFIG_BYTES: usize = 64 << 20;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifest {
    config: PathBuf,
    #[serde(default)]
    repo_tags: Vec<String>,
    #[serde(default)]
    layers: Vec<PathBuf>,
}

/// An image found in an OCI layout or `docker save` directory.
pub(super) struct OciLayoutImage {
    pub(super) config: Vec<u8>,
    pub(super) layers: Vec<PathBuf>,
    /// The image's normalized tag and digest references. Never empty.
    pub(super) names: Vec<String>,
}

/// Returns the images for the host platform, and fails if there are none. Unnamed images are named after `file`.
pub(super) fn images(dir: &Path, file: &str) -> io::Result<Vec<OciLayoutImage>> {
    let stem = [".gz", ".zst", ".tgz", ".tzst", ".tar"].iter().fold(file, |name, end| name.trim_suffix(end));
    let images = match ["manifest.json", "index.json"].map(|name| dir.join(name).exists()) {
        [true, false] => docker_images(dir, stem)?,
        [true, true] => merge(docker_images(dir, stem)?, oci_images(dir, stem).unwrap_or_default()),
        [false, true] => oci_images(dir, stem)?,
        _ => {
            return Err(invalid(
                "it has neither manifest.json nor index.json, as `docker save` and OCI layouts have",
            ));
        }
    };

    images.iter().flat_map(|image| &image.names).try_for_each(|name| check_name(name, stem))?;
    for_host_platform(images)
}

/// Refuses a name that a pull would refuse. One that is made from the file's name need only be printable.
fn check_name(name: &str, stem: &str) -> io::Result<()> {
    let is_from_file = repository(name).strip_prefix("localhost/") == Some(stem);
    if is_from_file && !name.contains(char::is_control) {
        return Ok(());
    }
    ImageReference::parse(name).map(drop).map_err(|_| invalid(format!("{name:?} is no valid image name")))
}

/// Drops the images of other platforms, and fails if none remains.
fn for_host_platform(mut images: Vec<OciLayoutImage>) -> io::Result<Vec<OciLayoutImage>> {
    let mut skipped = String::new();
    images.retain(|image| {
        let Some(platform) = foreign_platform(&image.config) else { return true };
        let name = image.names.last().map_or("", String::as_str);
        tracing::warn!(image = name, platform, "skipped an image for another platform");
        skipped = format!(": {name} is for {platform}");
        false
    });
    match images.is_empty() {
        true => Err(invalid(format!("it has no image for linux/{}{skipped}", architecture()))),
        false => Ok(images),
    }
}

fn docker_images(dir: &Path, stem: &str) -> io::Result<Vec<OciLayoutImage>> {
    let manifests: Vec<DockerManifest> = read_document(&resolve_within(dir, Path::new("manifest.json"))?)?;
    let mut config_bytes = 0;
    let parts = |manifest: DockerManifest| {
        let layers =
            manifest.layers.iter().map(|layer| resolve_within(dir, layer)).collect::<io::Result<_>>()?;
        let config = read_bounded(&resolve_within(dir, &manifest.config)?)?;
        count_config(&mut config_bytes, &config)?;
        let mut names: Vec<String> = manifest.repo_tags.iter().map(|name| normalize(name)).collect();
        if names.is_empty() {
            let id: String =
                format_digest(&Sha256::digest(&config)).chars().skip("sha256:".len()).take(12).collect();
            names.push(format!("localhost/{stem}:{id}"));
        }
        Ok(OciLayoutImage { config, layers, names })
    };
    manifests.into_iter().map(parts).collect()
}

/// Combines the images of `manifest.json` and `index.json`. The former has only tags, and of a multi-platform
/// image only the platform of the machine that saved it.
fn merge(mut images: Vec<OciLayoutImage>, indexed: Vec<OciLayoutImage>) -> Vec<OciLayoutImage> {
    for image in &mut images {
        let names =
            indexed.iter().filter(|other| other.config == image.config).flat_map(|other| &other.names);
        image.names.extend(names.filter(|name| name.contains('@')).cloned());
    }
    let is_missing = |other: &OciLayoutImage| {
        images.iter().all(|image| image.config != other.config)
            && ImageConfigFile::parse(&other.config).is_ok()
    };
    let missing: Vec<_> = indexed.into_iter().filter(is_missing).collect();
    for image in &mut images {
        image.names.retain(|name| !missing.iter().any(|other| other.names.contains(name)));
    }
    images.retain(|image| !image.names.is_empty());
    images.extend(missing);
    images
}

fn oci_images(dir: &Path, stem: &str) -> io::Result<Vec<OciLayoutImage>> {
    let index: ManifestOrIndex = read_document(&resolve_within(dir, Path::new("index.json"))?)?;
    let mut images = Vec::new();
    let mut config_bytes = 0;
    // Process the best platform last, so that it wins a name shared by several manifests.
    for entry in index.compatible_manifests().into_iter().rev() {
        let Some((config, layers)) = find_manifest(dir, &entry.digest, 0)? else { continue };
        let layers = layers.iter().map(|layer| blob_path(dir, &layer.digest)).collect::<io::Result<_>>()?;
        let name = normalize(&oci_name(entry, stem));
        let by_digest = (!name.starts_with("localhost/")).then(|| digest_name(&name, &entry.digest));
        let names = by_digest.into_iter().chain([name]).collect();
        let config = read_verified(dir, &config.digest)?;
        count_config(&mut config_bytes, &config)?;
        images.push(OciLayoutImage { config, layers, names });
    }
    Ok(images)
}

/// Returns the image name from an index entry's annotations, using the directory or archive name as the
/// repository if they give only a tag.
fn oci_name(entry: &ManifestOrIndex, stem: &str) -> String {
    let full = entry.annotations.get("io.containerd.image.name");
    match full.or_else(|| entry.annotations.get("org.opencontainers.image.ref.name")) {
        Some(name) if name.contains(['/', ':']) => name.clone(),
        Some(tag) => format!("localhost/{stem}:{tag}"),
        None => format!("localhost/{stem}"),
    }
}

/// Resolves a digest to its manifest's config and layer descriptors, following multi-platform indexes.
fn find_manifest(
    dir: &Path,
    digest: &str,
    depth: u8,
) -> io::Result<Option<(ManifestOrIndex, Vec<ManifestOrIndex>)>> {
    let document: ManifestOrIndex = decode(&read_verified(dir, digest)?)?;
    if let Some(config) = document.config {
        return Ok(Some((*config, document.layers)));
    }
    // `docker save` lists every platform of an image, but contains only those that were pulled.
    match document.compatible_manifests().into_iter().find(|entry| blob_path(dir, &entry.digest).is_ok()) {
        Some(entry) if depth < MAX_INDEX_DEPTH => find_manifest(dir, &entry.digest, depth + 1),
        _ => Ok(None),
    }
}

fn blob_path(dir: &Path, digest: &str) -> io::Result<PathBuf> {
    resolve_within(dir, &Path::new("blobs").join(digest.replacen(':', "/", 1)))
}

fn read_verified(dir: &Path, digest: &str) -> io::Result<Vec<u8>> {
    let bytes = read_bounded(&blob_path(dir, digest)?)?;
    match format_digest(&Sha256::digest(&bytes)) == digest {
        true => Ok(bytes),
        false => Err(invalid(format!("{digest}: digest mismatch"))),
    }
}

fn read_document<T: DeserializeOwned>(path: &Path) -> io::Result<T> {
    Ok(decode(&read_bounded(path)?)?)
}

fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let name = path.file_name().unwrap_or_default().display();
    bounded::read(path, MAX_DOCUMENT_BYTES)
        .map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))
}

fn count_config(total_bytes: &mut usize, config: &[u8]) -> io::Result<()> {
    *total_bytes += config.len();
    if *total_bytes > MAX_TOTAL_CONFIG_BYTES {
        let limit = MAX_TOTAL_CONFIG_BYTES >> 20;
        return Err(invalid(format!("the configs of its images are larger than the limit of {limit} MiB")));
    }
    Ok(())
}

/// Resolves a path from a manifest, requiring a regular file under `dir`.
fn resolve_within(dir: &Path, path: &Path) -> io::Result<PathBuf> {
    let full =
        fs::canonicalize(dir.join(path)).map_err(|error| invalid(format!("{}: {error}", path.display())))?;
    match full.starts_with(fs::canonicalize(dir)?) && full.is_file() {
        true => Ok(full),
        false => Err(invalid(format!("{}: path escapes the image", path.display()))),
    }
}

fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}

#[cfg(test)]
mod tests;
