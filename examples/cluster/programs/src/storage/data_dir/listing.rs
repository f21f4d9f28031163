//! Sorts the content of a directory into the cluster's files and foreign ones.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_store::internal::Format;

use super::DataDir;
use super::layout::{self, compile};

const TAR_MAGIC: &[u8] = b"ustar";
const TAR_MAGIC_OFFSET: usize = 257;
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
const ZSTD_MAGIC: &[u8] = b"\x28\xb5\x2f\xfd";

/// The content of a directory, as paths relative to it.
#[derive(Debug, Default)]
pub(super) struct Listing {
    /// The files and trees that have the cluster's format.
    pub(super) generated: Vec<String>,
    /// The directories that the cluster uses, children first. Their entries are listed one by one.
    pub(super) dirs: Vec<String>,
    pub(super) foreign: Vec<String>,
}

impl Listing {
    pub(super) fn read(root: &Path) -> Self {
        let mut listing = Self::default();
        listing.add_dir(root, layout::ROOT);

        let ignored = compile(layout::IGNORED);
        listing.foreign.retain(|path| !ignored.is_match(path.rsplit('/').next().unwrap_or(path)));
        listing
    }

    fn add_dir(&mut self, root: &Path, dir: &str) {
        let generated = compile(layout::dir_pattern(layout::original_path(dir)).unwrap_or_default());

        for name in names(&root.join(dir)) {
            let path = if dir.is_empty() { name.clone() } else { format!("{dir}/{name}") };
            if is_own_dir(root, &path) {
                self.add_dir(root, &path);
                self.dirs.push(path);
                continue;
            }

            // The original name of `.damaged` is empty, and would match the pattern of a directory that has no
            // generated names.
            let original_name = layout::original_name(&name);
            let has_generated_name = !original_name.is_empty() && generated.is_match(original_name);
            if has_generated_name || has_own_format(root, dir, &name) {
                self.generated.push(path);
            } else {
                self.foreign.push(path);
            }
        }
    }

    /// Returns a path that the cluster has not written, in a place where it writes or deletes.
    pub(super) fn collision(&self, root: &Path) -> Option<&String> {
        if let Some(path) = self.foreign.iter().find(|path| is_reserved(root, path)) {
            return Some(path);
        }

        // A file can have our format by chance, or be another cluster's. Every start creates the lock before those.
        if self.generated.iter().any(|path| path == layout::LOCK_FILE) {
            return None;
        }
        self.generated.iter().find(|path| is_lookalike(root, path))
    }

    /// Returns the foreign paths that were not put there for the cluster.
    pub(super) fn unrelated(&self, root: &Path) -> Vec<&str> {
        let prepared = compile(layout::PREPARED);
        let configuration = compile(layout::CONFIGURATION);
        let config_texts: Vec<String> = ["config.yaml", "registries.yaml"]
            .into_iter()
            .filter_map(|name| layout::read_start(&root.join(name)))
            .collect();

        let mut unrelated = Vec::new();
        for path in &self.foreign {
            // Beside a configuration file, a file of a kind that it usually refers to needs no mention.
            let is_usual_companion = !config_texts.is_empty() && configuration.is_match(path);
            let is_related = prepared.is_match(path)
                || is_usual_companion
                || config_texts.iter().any(|text| mentions(text, path))
                || (path.starts_with("images/") && is_image(&root.join(path)))
                || is_own_output(&root.join(path));
            if !is_related {
                unrelated.push(path.as_str());
            }
        }
        unrelated
    }
}

/// Whether `path` is a directory that the cluster uses, or has set aside.
fn is_own_dir(root: &Path, path: &str) -> bool {
    match layout::original_path(path) {
        // A directory that was set aside is laid out like the data directory itself.
        layout::ROOT => layout::is_set_aside_dir(root, path),
        original => layout::dir_pattern(original).is_some() && root.join(path).is_dir(),
    }
}

/// Whether the entry `name` of `dir` is the cluster's, although it is not among the generated names.
fn has_own_format(root: &Path, dir: &str, name: &str) -> bool {
    if dir == layout::ROOT {
        return layout::has_own_format(root, name);
    }

    match layout::original_path(dir) {
        // `dir` was set aside. A restore also does that with damaged files, so only the name can be checked.
        layout::ROOT => layout::is_file_name(name),
        "volumes" => layout::is_recorded_volume(&root.join(dir), name),
        _ => false,
    }
}

/// Whether only the cluster may put a file at `path`.
fn is_reserved(root: &Path, path: &str) -> bool {
    match path.split_once('/') {
        Some((dir, _)) => !layout::PREPARABLE_DIRS.contains(&dir) && !layout::is_set_aside_dir(root, dir),
        None => layout::is_file_name(path) || layout::dir_pattern(path).is_some(),
    }
}

/// Whether a file in the cluster's format may as well have been written by another program.
fn is_lookalike(root: &Path, path: &str) -> bool {
    match path.split_once('/') {
        Some((dir, _)) => dir == "manifests",
        None if path.ends_with(".kubeconfig") => !layout::is_own_kubeconfig(root, path),
        None => matches!(path, "node.json" | "version"),
    }
}

/// Returns the names that the cluster has generated in the subdirectory `dir`, such as the IDs in `sandboxes`.
pub fn generated_names(root: &Path, dir: &str) -> Vec<String> {
    let generated = compile(layout::dir_pattern(dir).unwrap_or_default());
    names(&root.join(dir)).into_iter().filter(|name| generated.is_match(name)).collect()
}

/// Fails unless the content of `dir` shows that it is dedicated to a cluster, a kubelet or a store.
pub(crate) fn check_component_dir(dir: &Path) -> Result<(), Failure> {
    // The layout's directories are at most two levels deep, as `kubelet/pods` is, so no higher ancestor can be the root.
    let is_in_data_dir = dir.ancestors().take(3).any(|root| {
        let relative = dir.trim_prefix(root).to_string_lossy();
        layout::dir_pattern(&relative).is_some() && DataDir::inspect(root).is_ok_and(|root| root.is_ours())
    });
    let has_store = Format::found_in(dir).is_ok_and(|formats| formats.contains(&Format::Log));
    if is_in_data_dir || has_store || is_kubelet_root(dir) {
        return Ok(());
    }

    let others = r"pods|seccomp|volumeplugins|\.dockercfg|fixtures|member";
    let expected = [layout::CONFIGURATION, layout::KUBELET, layout::STORE, layout::ROCKSDB, others];
    let expected = compile(&expected.join("|"));
    match Listing::read(dir).unrelated(dir).into_iter().find(|path| !expected.is_match(path)) {
        Some(other) => Err(lockout_error(dir, other)),
        None => Ok(()),
    }
}

pub(super) fn lockout_error(dir: &Path, other: &str) -> Failure {
    crate::failure::ErrorKind::Refused.because(format!(
        "{} is accessible to other users and contains an unrelated file ({other}), so making it private could lock \
         them out; nothing was changed: use a dedicated directory, such as a new one below it",
        dir.display()
    ))
}

fn is_kubelet_root(dir: &Path) -> bool {
    let contains = |name, text| layout::read_start(&dir.join(name)).is_some_and(|file| file.contains(text));
    let uid = compile(layout::POD_UID);

    contains("config.yaml", "KubeletConfiguration")
        || contains("cpu_manager_state", "policyName")
        || names(&dir.join("pods")).iter().any(|name| uid.is_match(name))
}

/// Whether `name` is a component of a path in a configuration file.
fn mentions(config: &str, name: &str) -> bool {
    config.split(|char: char| char.is_whitespace() || "/=,'\"[]{}".contains(char)).any(|word| word == name)
}

/// Whether `path` is an unpacked image, or a tar, gzip or zstd file.
fn is_image(path: &Path) -> bool {
    if !path.is_file() {
        return ["oci-layout", "manifest.json"].iter().any(|file| path.join(file).exists());
    }

    let mut header = [0; TAR_MAGIC_OFFSET + TAR_MAGIC.len()];
    if File::open(path).and_then(|mut file| file.read_exact(&mut header)).is_err() {
        return false;
    }
    header.ends_with(TAR_MAGIC) || header.starts_with(GZIP_MAGIC) || header.starts_with(ZSTD_MAGIC)
}

/// Whether this process's output is redirected to `path`.
fn is_own_output(path: &Path) -> bool {
    let inode = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    let outputs = ["/proc/self/fd/1", "/proc/self/fd/2"].map(|output| inode(output.as_ref()));
    inode(path).is_some_and(|file| outputs.contains(&Some(file)))
}

/// Returns the sorted names in a directory, or none if it cannot be read.
pub(super) fn names(dir: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let mut names: Vec<String> =
        entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}
