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

/// A projected file: its path, the name of its source's type, and the source.
type ProjectedFile<'v> = (&'v str, &'static str, &'v Value);

pub(super) fn warn_overlapping_paths(warnings: &mut Vec<String>, volume: &Value) {
    let name = text(volume, "name");
    let projected = items(&volume["projected"], "sources");
    if projected.iter().any(|source| source.as_object().is_some_and(Map::is_empty)) {
        warnings.push(format!("volume {name:?} (Projected) has no sources provided"));
    }
    let mut before: [ProjectedFile<'_>; MAX_FILES] = [("", "", volume); MAX_FILES];
    for (at, file) in projected.iter().chain([volume]).flat_map(projected_files).take(MAX_FILES).enumerate() {
        before[at] = file;
        let Some(other) = before[..at]
            .iter()
            .find(|other| is_path_prefix(other.0, file.0) || is_path_prefix(file.0, other.0))
        else {
            continue;
        };
        let one = file.0;
        let two = other.0;
        let of = describe_source(file);
        warnings.push(match projected {
            [] => format!("volume {name:?} ({of}): overlapping paths: {one:?} with {two:?}"),
            _ => format!(
                "volume {name:?} (Projected): overlapping paths: {one:?} ({of}) with {two:?} ({})",
                describe_source(*other)
            ),
        });
    }
}

fn projected_files(holder: &Value) -> impl Iterator<Item = ProjectedFile<'_>> {
    FILE_SOURCES.into_iter().flat_map(move |(field, kind)| {
        let source = &holder[field];
        items(source, "items")
            .iter()
            .chain([source])
            .filter_map(move |file| Some((file["path"].as_str()?, kind, source)))
    })
}

fn is_path_prefix(dir: &str, file: &str) -> bool {
    file.strip_prefix(dir).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn describe_source((_, kind, source): ProjectedFile<'_>) -> String {
    source
        .field("secretName")
        .or(source.field("name"))
        .map_or_else(|| kind.to_owned(), |name| format!("{kind} {name}"))
}
