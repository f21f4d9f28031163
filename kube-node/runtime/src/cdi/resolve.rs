//! Resolves CDI device names to container edits.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use kube_shared_base::bounded;

use super::spec_file::{CdiDevice, CdiSpec, ContainerEdits};

/// The maximum size of a CDI spec file in bytes.
const MAX_SPEC_BYTES: u64 = 4 << 20;
/// The maximum number of CDI spec files read per directory.
const MAX_SPECS_PER_DIR: usize = 1000;
/// The maximum number of unreadable spec files listed in the error for a missing device.
const MAX_REPORTED_ERRORS: usize = 3;

/// A parsed CDI spec file and the index of its directory. A higher index takes precedence.
struct CdiSpecFile {
    dir_index: usize,
    path: PathBuf,
    spec: CdiSpec,
}

/// Returns the container edits for `devices`, which are named `VENDOR/CLASS=NAME`. Each spec's common edits
/// are applied once, before the edits of its devices. Errors are user-facing messages.
pub(crate) fn resolve_edits(dirs: &[PathBuf], devices: &[String]) -> Result<ContainerEdits, String> {
    let (sources, errors) = load_specs(dirs);
    let mut edits = ContainerEdits::default();
    let mut applied_specs = BTreeSet::new();
    let mut missing = Vec::new();
    for name in devices {
        let Some((source, device)) = find_device(&sources, name)? else {
            missing.push(name.as_str());
            continue;
        };
        if applied_specs.insert(&source.path) {
            edits.append(&source.spec.container_edits);
        }
        edits.append(&device.container_edits);
    }
    if !missing.is_empty() {
        let details = if errors.is_empty() { String::new() } else { format!(" ({})", errors.join("; ")) };
        return Err(format!("unresolvable CDI devices {}{details}", missing.join(", ")));
    }
    match edits.unsupported_field() {
        Some(field) => Err(format!("CDI devices {}: {field} is not supported", devices.join(", "))),
        None => Ok(edits),
    }
}

/// Finds a device and its spec file. The last directory wins, and duplicates within that directory are an error.
fn find_device<'a>(
    sources: &'a [CdiSpecFile],
    name: &str,
) -> Result<Option<(&'a CdiSpecFile, &'a CdiDevice)>, String> {
    let Some((kind, device)) = name.split_once('=') else { return Ok(None) };
    let of_kind = sources.iter().filter(|source| source.spec.kind == kind);
    let all: Vec<(&CdiSpecFile, &CdiDevice)> = of_kind
        .flat_map(|source| source.spec.devices.iter().map(move |device| (source, device)))
        .filter(|(_, candidate)| candidate.name == device)
        .collect();
    let last = all.iter().map(|(source, _)| source.dir_index).max();
    let mut best = all.into_iter().filter(|(source, _)| Some(source.dir_index) == last);
    match (best.next(), best.next()) {
        (Some((one, _)), Some((other, _))) => {
            let one = one.path.display();
            let other = other.path.display();
            Err(format!("conflicting CDI device {name} (in {one} and {other})"))
        }
        (found, _) => Ok(found),
    }
}

/// Loads the CDI specs of all directories, and also returns the errors of unreadable files.
fn load_specs(dirs: &[PathBuf]) -> (Vec<CdiSpecFile>, Vec<String>) {
    let mut sources = Vec::new();
    let mut errors = Vec::new();
    for (dir_index, path) in dirs.iter().enumerate() {
        for path in list_spec_files(path) {
            match read_spec(&path) {
                Ok(document) => sources.push(CdiSpecFile { dir_index, path, spec: document }),
                Err(error) => {
                    tracing::warn!(path = %path.display(), error, "failed to read a CDI spec");
                    errors.push(format!("{}: {error}", path.display()));
                }
            }
        }
    }
    errors.truncate(MAX_REPORTED_ERRORS);
    (sources, errors)
}

/// Returns the sorted paths of a directory's spec files. A missing directory has none.
fn list_spec_files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let is_spec_file = |path: &PathBuf| {
        // `is_file` follows symlinks and excludes FIFOs, which would block forever.
        path.extension().is_some_and(|extension| extension == "json" || extension == "yaml") && path.is_file()
    };
    let mut files: Vec<PathBuf> =
        entries.map(|entry| entry.path()).filter(is_spec_file).take(MAX_SPECS_PER_DIR).collect();
    files.sort_unstable();
    files
}

fn read_spec(path: &Path) -> Result<CdiSpec, String> {
    let bytes = bounded::read_regular(path, MAX_SPEC_BYTES).map_err(|error| error.to_string())?;
    let text = kube_shared_base::text::decode(bytes).map_err(|error| error.to_string())?;
    if path.extension().is_some_and(|extension| extension == "json") {
        return kube_api_values::json::from_slice(text.as_bytes()).map_err(|error| error.to_string());
    }
    let documents: Vec<CdiSpec> =
        kube_api_values::yaml::documents(&text).map_err(|error| error.to_string())?;
    documents.into_iter().next().ok_or_else(|| "it is empty".to_owned())
}
