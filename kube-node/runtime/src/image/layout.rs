//! Finding the images in an OCI layout or an extracted `docker save` archive.

use std::path::{Path, PathBuf};
use std::{fs, io};

use kube_node_seam::image_name::{digest_name, normalize};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

use super::document::{Document, MAX_DOCUMENT, decode};
use super::layer::digest_text;

/// How many indexes one inside the other are looked through.
const MAX_DEPTH: u8 = 4;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifest {
    config: PathBuf,
    #[serde(default)]
    repo_tags: Vec<String>,
    #[serde(default)]
    layers: Vec<PathBuf>,
}

/// An image found in a folder.
pub(super) struct Parts {
    pub(super) config: Vec<u8>,
    pub(super) layers: Vec<PathBuf>,
    /// With tag or digest, normalized; at least one.
    pub(super) names: Vec<String>,
}

/// The images for this machine, at least one. Those without a name are called after `file`.
pub(super) fn images(folder: &Path, file: &str) -> io::Result<Vec<Parts>> {
    let stem = [".gz", ".zst", ".tgz", ".tzst", ".tar"]
        .iter()
        .fold(file, |name, end| name.strip_suffix(end).unwrap_or(name));
    let images = match ["manifest.json", "index.json"].map(|name| folder.join(name).exists()) {
        [true, false] => docker_images(folder, stem)?,
        [true, true] => {
            with_digests(docker_images(folder, stem)?, &oci_images(folder, stem).unwrap_or_default())
        }
        [false, true] => oci_images(folder, stem)?,
        _ => {
            return Err(invalid(
                "it has neither manifest.json nor index.json, as `docker save` and OCI layouts have",
            ));
        }
    };
    if images.is_empty() {
        return Err(invalid(format!("it has no image for linux/{}", super::document::architecture())));
    }
    Ok(images)
}

fn docker_images(folder: &Path, stem: &str) -> io::Result<Vec<Parts>> {
    let manifests: Vec<DockerManifest> = read_document(&inside(folder, Path::new("manifest.json"))?)?;
    let parts = |manifest: DockerManifest| {
        let layers = manifest.layers.iter().map(|layer| inside(folder, layer)).collect::<io::Result<_>>()?;
        let config = read_bounded(&inside(folder, &manifest.config)?)?;
        let mut names: Vec<String> = manifest.repo_tags.iter().map(|name| normalize(name)).collect();
        if names.is_empty() {
            let id: String =
                digest_text(&Sha256::digest(&config)).chars().skip("sha256:".len()).take(12).collect();
            names.push(format!("localhost/{stem}:{id}"));
        }
        Ok(Parts { config, layers, names })
    };
    manifests.into_iter().map(parts).collect()
}

/// Docker's list has all tags, and only the index beside it has digests, by which pods may name an image.
fn with_digests(mut images: Vec<Parts>, indexed: &[Parts]) -> Vec<Parts> {
    for image in &mut images {
        let names =
            indexed.iter().filter(|other| other.config == image.config).flat_map(|other| &other.names);
        image.names.extend(names.filter(|name| name.contains('@')).cloned());
    }
    images
}

fn oci_images(folder: &Path, stem: &str) -> io::Result<Vec<Parts>> {
    let index: Document = read_document(&inside(folder, Path::new("index.json"))?)?;
    let mut images = Vec::new();
    // The best platform comes last, so that it keeps a name that several have.
    for entry in index.usable_here().into_iter().rev() {
        let Some((config, layers)) = find_manifest(folder, &entry.digest, 0)? else { continue };
        let layers = layers.iter().map(|layer| blob(folder, &layer.digest)).collect::<io::Result<_>>()?;
        let name = normalize(&oci_name(entry, stem));
        let by_digest = (!name.starts_with("localhost/")).then(|| digest_name(&name, &entry.digest));
        let names = by_digest.into_iter().chain([name]).collect();
        images.push(Parts { config: read_verified(folder, &config.digest)?, layers, names });
    }
    Ok(images)
}

/// The name that an index entry's annotations give, completed by the folder's or archive's own name where they give a tag only.
fn oci_name(entry: &Document, stem: &str) -> String {
    let full = entry.annotations.get("io.containerd.image.name");
    match full.or_else(|| entry.annotations.get("org.opencontainers.image.ref.name")) {
        Some(name) if name.contains(['/', ':']) => name.clone(),
        Some(tag) => format!("localhost/{stem}:{tag}"),
        None => format!("localhost/{stem}"),
    }
}

/// Configuration and layers of the image manifest that a digest leads to, through an index of platforms when it is one.
fn find_manifest(folder: &Path, digest: &str, depth: u8) -> io::Result<Option<(Document, Vec<Document>)>> {
    let document: Document = decode(&read_verified(folder, digest)?)?;
    if let Some(config) = document.config {
        return Ok(Some((*config, document.layers)));
    }
    match document.for_this_machine() {
        Some(entry) if depth < MAX_DEPTH => find_manifest(folder, &entry.digest, depth + 1),
        _ => Ok(None),
    }
}

fn blob(folder: &Path, digest: &str) -> io::Result<PathBuf> {
    inside(folder, &Path::new("blobs").join(digest.replacen(':', "/", 1)))
}

fn read_verified(folder: &Path, digest: &str) -> io::Result<Vec<u8>> {
    let bytes = read_bounded(&blob(folder, digest)?)?;
    match digest_text(&Sha256::digest(&bytes)) == digest {
        true => Ok(bytes),
        false => Err(invalid(format!("{digest}: digest mismatch"))),
    }
}

fn read_document<T: DeserializeOwned>(path: &Path) -> io::Result<T> {
    Ok(decode(&read_bounded(path)?)?)
}

fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    if fs::metadata(path)?.len() > MAX_DOCUMENT { Err(invalid("document too large")) } else { fs::read(path) }
}

/// A path named in a document, which must stay below `folder` and be a plain file.
fn inside(folder: &Path, path: &Path) -> io::Result<PathBuf> {
    let full = fs::canonicalize(folder.join(path))
        .map_err(|error| invalid(format!("{}: {error}", path.display())))?;
    match full.starts_with(fs::canonicalize(folder)?) && full.is_file() {
        true => Ok(full),
        false => Err(invalid(format!("{}: path escapes the image", path.display()))),
    }
}

fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}
