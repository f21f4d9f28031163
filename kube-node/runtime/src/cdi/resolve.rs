//! Resolves CDI device names to container edits.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use kube_api_values::{json, yaml};
use kube_shared_base::{bounded, text};

use super::spec_file::{CdiDevice, CdiSpec, ContainerEdits};

/// The maximum size of a CDI spec file in bytes.
const MAX_SPEC_BYTES: u64 = 4 << 20;
/// The maximum number of CDI spec files read per directory.
const MAX_SPECS_PER_DIR: usize = 1000;
/// The maximum number of unreadable spec files listed in the error for a missing device.
const MAX_REPORTED_ERRORS: usize = 3;

/// The reason why a container cannot get its CDI devices. The messages become the container's status.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CdiError {
    #[error("unresolvable CDI devices {}{}", .devices.join(", "), in_parentheses(.unreadable))]
    Unresolvable { devices: Vec<String>, unreadable: Vec<UnreadableSpec> },
    #[error("CDI devices {}: {field} is not supported", .devices.join(", "))]
    Unsupported { devices: Vec<String>, field: &'static str },
    #[error("conflicting CDI device {device} (in {} and {})", .first.display(), .second.display())]
    Conflict { device: String, first: PathBuf, second: PathBuf },
}

/// A spec file that cannot be read or parsed.
#[derive(Debug, thiserror::Error)]
#[error("{}: {cause}", .path.display())]
pub(crate) struct UnreadableSpec {
    path: PathBuf,
    cause: io::Error,
}

fn in_parentheses(errors: &[UnreadableSpec]) -> String {
    if errors.is_empty() {
        return String::new();
    }
    let messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
    format!(" ({})", messages.join("; "))
}

/// A parsed CDI spec file and the index of its directory. A higher index takes precedence.
struct CdiSpecFile {
    dir_index: usize,
    path: PathBuf,
    spec: CdiSpec,
}

/// Returns the container edits for `devices`, which are named `VENDOR/CLASS=NAME`. Each spec's common edits
/// are applied once, before the edits of its devices.
pub(crate) fn resolve_edits(dirs: &[PathBuf], devices: &[String]) -> Result<ContainerEdits, CdiError> {
    let (sources, unreadable) = load_specs(dirs);
    let mut edits = ContainerEdits::default();
    let mut applied_specs = BTreeSet::new();
    let mut missing = Vec::new();
    for name in devices {
        let Some((source, device)) = find_device(&sources, name)? else {
            missing.push(name.clone());
            continue;
        };
        if applied_specs.insert(&source.path) {
            edits.append(&source.spec.container_edits);
        }
        edits.append(&device.container_edits);
    }

    // An unreadable file is the likely cause of a missing device.
    if !missing.is_empty() {
        return Err(CdiError::Unresolvable { devices: missing, unreadable });
    }
    if let Some(field) = edits.unsupported_field() {
        return Err(CdiError::Unsupported { devices: devices.to_vec(), field });
    }
    Ok(edits)
}

/// Finds a device and its spec file. The last directory wins, and duplicates within that directory are an error.
fn find_device<'a>(
    sources: &'a [CdiSpecFile],
    name: &str,
) -> Result<Option<(&'a CdiSpecFile, &'a CdiDevice)>, CdiError> {
    let Some((kind, device_name)) = name.split_once('=') else { return Ok(None) };

    let mut found: Vec<(&CdiSpecFile, &CdiDevice)> = Vec::new();
    for source in sources.iter().filter(|source| source.spec.kind == kind) {
        for device in source.spec.devices.iter().filter(|device| device.name == device_name) {
            // The sources are in the order of their directories.
            found.retain(|(earlier, _)| earlier.dir_index == source.dir_index);
            found.push((source, device));
        }
    }

    if let [(first, _), (second, _), ..] = found[..] {
        return Err(CdiError::Conflict {
            device: name.to_owned(),
            first: first.path.clone(),
            second: second.path.clone(),
        });
    }
    Ok(found.pop())
}

/// Loads the CDI specs of all directories, and also returns the first unreadable files.
fn load_specs(dirs: &[PathBuf]) -> (Vec<CdiSpecFile>, Vec<UnreadableSpec>) {
    let mut sources = Vec::new();
    let mut errors = Vec::new();
    for (dir_index, dir) in dirs.iter().enumerate() {
        for path in list_spec_files(dir) {
            match read_spec(&path) {
                Ok(spec) => sources.push(CdiSpecFile { dir_index, path, spec }),
                Err(error) => {
                    tracing::warn!(path = %path.display(), %error, "failed to read a CDI spec, so its devices are unavailable");
                    errors.push(UnreadableSpec { path, cause: error });
                }
            }
        }
    }
    errors.truncate(MAX_REPORTED_ERRORS);
    (sources, errors)
}

/// Returns the sorted paths of a directory's spec files.
fn list_spec_files(dir: &Path) -> Vec<PathBuf> {
    // Most hosts have no CDI directory.
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let mut files: Vec<PathBuf> = entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| is_spec_file(path))
        .take(MAX_SPECS_PER_DIR)
        .collect();
    files.sort_unstable();
    files
}

fn is_spec_file(path: &Path) -> bool {
    // `is_file` follows symlinks and excludes FIFOs, which would block forever.
    path.extension().is_some_and(|extension| extension == "json" || extension == "yaml") && path.is_file()
}

fn read_spec(path: &Path) -> io::Result<CdiSpec> {
    let text = text::decode(bounded::read_regular(path, MAX_SPEC_BYTES)?)?;
    if path.extension().is_some_and(|extension| extension == "json") {
        return json::from_slice(text.as_bytes()).map_err(io::Error::other);
    }
    let documents: Vec<CdiSpec> = yaml::documents(&text).map_err(io::Error::other)?;
    documents.into_iter().next().ok_or_else(|| io::Error::other("it is empty"))
}
