//! Warns about overlapping file paths within one volume.

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Map, Value};

use crate::kinds::validate::{items, text};

/// The volume source fields that project files, each with its name in warnings.
const FILE_SOURCES: [(&str, &str); 4] = [
    ("configMap", "ConfigMap"),
    ("secret", "Secret"),
    ("downwardAPI", "DownwardAPI"),
    ("serviceAccountToken", "ServiceAccountToken"),
];
/// The maximum number of files checked, because each is compared with all earlier files.
const MAX_FILES: usize = 64;

/// A file that a volume source puts into the volume.
#[derive(Clone, Copy)]
struct ProjectedFile<'v> {
    path: &'v str,
    source_type: &'static str,
    source: &'v Value,
}

impl ProjectedFile<'_> {
    fn overlaps(&self, other: &Self) -> bool {
        is_path_prefix(other.path, self.path) || is_path_prefix(self.path, other.path)
    }

    fn describe_source(&self) -> String {
        match self.source.field("secretName").or(self.source.field("name")) {
            Some(name) => format!("{} {name}", self.source_type),
            None => self.source_type.to_owned(),
        }
    }
}

pub(super) fn warn_overlapping_paths(warnings: &mut Vec<String>, volume: &Value) {
    let name = text(volume, "name");
    let projected = items(&volume["projected"], "sources");
    if projected.iter().any(|source| source.as_object().is_some_and(Map::is_empty)) {
        warnings.push(format!("volume {name:?} (Projected) has no sources provided"));
    }

    // Nearly every pod has a projected volume for its token, and an array spares it an allocation.
    let mut seen = [ProjectedFile { path: "", source_type: "", source: volume }; MAX_FILES];
    let files = projected.iter().chain([volume]).flat_map(projected_files);
    for (index, file) in files.take(MAX_FILES).enumerate() {
        seen[index] = file;
        let Some(other) = seen[..index].iter().find(|other| file.overlaps(other)) else { continue };

        let source = file.describe_source();
        warnings.push(if projected.is_empty() {
            format!("volume {name:?} ({source}): overlapping paths: {:?} with {:?}", file.path, other.path)
        } else {
            format!(
                "volume {name:?} (Projected): overlapping paths: {:?} ({source}) with {:?} ({})",
                file.path,
                other.path,
                other.describe_source()
            )
        });
    }
}

/// Iterates over the files of a volume, or of one entry of a projected volume's `sources`.
fn projected_files(parent: &Value) -> impl Iterator<Item = ProjectedFile<'_>> {
    FILE_SOURCES.into_iter().flat_map(move |(field, source_type)| {
        // A `serviceAccountToken` has no items, but a `path` of its own.
        let source = &parent[field];
        let paths = items(source, "items").iter().chain([source]).filter_map(|file| file["path"].as_str());
        paths.map(move |path| ProjectedFile { path, source_type, source })
    })
}

fn is_path_prefix(dir: &str, file: &str) -> bool {
    file.strip_prefix(dir).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
