//! Reads the files of the static pod directory.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, ErrorKind, Read},
    path::{Path, PathBuf},
};

/// The largest manifest that is read, in bytes.
const MAX_MANIFEST: u64 = 1 << 20;

/// What files say by their path, or why they can't be read.
pub(super) type Texts = BTreeMap<PathBuf, Result<String, String>>;

/// How files end that are left beside a manifest: by editors, package managers, and people who put one aside.
const ASIDE: [&str; 9] = ["~", "#", ".bak", ".old", ".orig", ".save", ".swp", ".tmp", ".disabled"];

/// Reads the manifests in a folder, or the one that `path` is. Where nothing is, there are none.
pub(super) fn read(path: &Path) -> io::Result<Texts> {
    if path.is_file() {
        return Ok([(path.to_owned(), text(path))].into());
    }
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Texts::new()),
        entries => entries?,
    };
    let mut texts = Texts::new();
    for entry in entries {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // Following links; a pipe would never end.
        if is_manifest(&name) && path.is_file() {
            let text = text(&path);
            texts.insert(path, text);
        }
    }
    Ok(texts)
}

/// Whether a file of this name is meant to be read.
pub(super) fn is_manifest(name: &str) -> bool {
    !name.starts_with(['.', '#']) && !ASIDE.iter().any(|end| name.ends_with(end))
}

fn text(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(|error| error.to_string())?;
    file.take(MAX_MANIFEST + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    if bytes.len() as u64 > MAX_MANIFEST {
        return Err(format!("larger than {MAX_MANIFEST} bytes"));
    }
    let text = kube_api_compat::text::decode(bytes).map_err(|error| error.to_string())?;
    Ok(text.replace("\r\n", "\n"))
}
