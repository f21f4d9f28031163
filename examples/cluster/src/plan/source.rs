//! Reads dumps and manifests from files or from text.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_sched::simulation::Objects;
use kube_shared_base::memory_limit;

use super::error::Error;
use crate::check::files;

/// The limit for one file, in bytes. Only a compact copy of its objects outlasts it.
const MAX_FILE_BYTES: u64 = 2 << 30;

/// Objects as YAML or JSON: a dump of a cluster, or manifests. Each question reads its sources again.
#[derive(Debug, Clone)]
pub struct Source(Location);

#[derive(Debug, Clone)]
enum Location {
    Path(PathBuf),
    Text { name: String, text: Arc<str> },
}

impl Source {
    /// A file, or the YAML and JSON files below a directory, except hidden ones. `-` is standard input.
    pub fn path(path: impl Into<PathBuf>) -> Self {
        Self(Location::Path(path.into()))
    }

    /// Text, with the name by which errors refer to it.
    pub fn text(name: impl Into<String>, text: impl Into<Arc<str>>) -> Self {
        Self(Location::Text { name: name.into(), text: text.into() })
    }

    pub(super) fn name(&self) -> String {
        match &self.0 {
            Location::Path(path) => path.display().to_string(),
            Location::Text { name, .. } => name.clone(),
        }
    }

    pub(super) fn error(&self, cause: impl Into<Failure>) -> Error {
        Error::Source { name: self.name(), source: cause.into() }
    }

    /// Returns the objects of this source alone. Those that name no namespace are in `namespace`.
    pub(super) fn read(&self, namespace: &str) -> Result<Objects, Error> {
        let mut objects = Objects::default();
        objects.set_default_namespace(namespace);
        self.read_into(&mut objects)?;
        Ok(objects)
    }

    pub(super) fn read_into(&self, objects: &mut Objects) -> Result<(), Error> {
        match &self.0 {
            Location::Text { text, .. } => objects.read(text.as_bytes()).map_err(|error| self.error(error)),
            Location::Path(path) => {
                for file in files::find(path).map_err(|error| self.error(error))? {
                    read_file(&file, objects).map_err(|error| Self::path(file).error(error))?;
                }
                Ok(())
            }
        }
    }
}

fn read_file(path: &Path, objects: &mut Objects) -> Result<(), Failure> {
    // Decoding the text copies it, so it may take only half of the memory.
    let limit = MAX_FILE_BYTES.min(memory_limit() / 2);
    let contents = files::contents(path, limit)?;
    objects.read(contents)?;
    Ok(())
}
