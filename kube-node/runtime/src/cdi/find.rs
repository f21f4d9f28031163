//! Resolves CDI device names to container edits.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
};

use super::document::{Device, Document, Edits};

/// The longest file that is read, in bytes.
const LONGEST: u64 = 4 << 20;
/// How many files of a folder are read.
const MOST: usize = 1000;
/// How many files that cannot be read are named where a device is missing.
const NAMED: usize = 3;

/// A file, and which folder it is in.
struct Source {
    folder: usize,
    path: PathBuf,
    document: Document,
}

/// What a container needs for `devices`, which are called `VENDOR/CLASS=NAME`: of every file that has some of them, first what it says for all of its
/// devices. An error is for the user.
pub(crate) fn edits(folders: &[PathBuf], devices: &[String]) -> Result<Edits, String> {
    let (sources, troubles) = read(folders);
    let (mut edits, mut begun, mut missing) = (Edits::default(), BTreeSet::new(), Vec::new());
    for name in devices {
        let Some((source, device)) = find(&sources, name)? else {
            missing.push(name.as_str());
            continue;
        };
        if begun.insert(&source.path) {
            edits.append(&source.document.container_edits);
        }
        edits.append(&device.container_edits);
    }
    if !missing.is_empty() {
        let why = if troubles.is_empty() { String::new() } else { format!(" ({})", troubles.join("; ")) };
        return Err(format!("unresolvable CDI devices {}{why}", missing.join(", ")));
    }
    match edits.unsupported() {
        Some(field) => Err(format!("CDI devices {}: {field} is not supported", devices.join(", "))),
        None => Ok(edits),
    }
}

/// A device, and the file that it is in.
fn find<'a>(sources: &'a [Source], name: &str) -> Result<Option<(&'a Source, &'a Device)>, String> {
    let Some((kind, device)) = name.split_once('=') else { return Ok(None) };
    let of_kind = sources.iter().filter(|source| source.document.kind == kind);
    let all: Vec<(&Source, &Device)> = of_kind
        .flat_map(|source| source.document.devices.iter().map(move |device| (source, device)))
        .filter(|(_, known)| known.name == device)
        .collect();
    let last = all.iter().map(|(source, _)| source.folder).max();
    let mut best = all.into_iter().filter(|(source, _)| Some(source.folder) == last);
    match (best.next(), best.next()) {
        (Some((one, _)), Some((other, _))) => {
            let (one, other) = (one.path.display(), other.path.display());
            Err(format!("conflicting CDI device {name} (in {one} and {other})"))
        }
        (found, _) => Ok(found),
    }
}

/// The files of all folders, and what is wrong with others.
fn read(folders: &[PathBuf]) -> (Vec<Source>, Vec<String>) {
    let (mut sources, mut troubles) = (Vec::new(), Vec::new());
    for (folder, path) in folders.iter().enumerate() {
        for path in files(path) {
            match document(&path) {
                Ok(document) => sources.push(Source { folder, path, document }),
                Err(error) => {
                    tracing::warn!(path = %path.display(), error, "failed to read a CDI spec");
                    troubles.push(format!("{}: {error}", path.display()));
                }
            }
        }
    }
    troubles.truncate(NAMED);
    (sources, troubles)
}

/// The files of a folder in their order; none where nothing is.
fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let is_one = |path: &PathBuf| {
        // Following links; a pipe would never end.
        path.extension().is_some_and(|end| end == "json" || end == "yaml") && path.is_file()
    };
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(is_one).take(MOST).collect();
    files.sort_unstable();
    files
}

fn document(path: &Path) -> Result<Document, String> {
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(|error| error.to_string())?;
    file.take(LONGEST + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    if bytes.len() as u64 > LONGEST {
        return Err(format!("larger than {LONGEST} bytes"));
    }
    let text = kube_api_compat::text::decode(bytes).map_err(|error| error.to_string())?;
    if path.extension().is_some_and(|end| end == "json") {
        return kube_api_compat::json::from_slice(text.as_bytes()).map_err(|error| error.to_string());
    }
    let documents: Vec<Document> =
        kube_api_compat::yaml::documents(&text).map_err(|error| error.to_string())?;
    documents.into_iter().next().ok_or_else(|| "it is empty".to_owned())
}
