//! Files of one volume that are in each other's way.

use kube_api_schema::pointer::Reach;
use serde_json::{Map, Value};

use crate::kinds::validate::{items, text};

/// The fields that give files, and what warnings call them.
const SOURCES: [(&str, &str); 4] = [
    ("configMap", "ConfigMap"),
    ("secret", "Secret"),
    ("downwardAPI", "DownwardAPI"),
    ("serviceAccountToken", "ServiceAccountToken"),
];
/// Each file is compared with all before it, so only so many are looked at.
const MOST: usize = 64;

/// A file's path, what its source is called, and the source.
type File<'v> = (&'v str, &'static str, &'v Value);

pub(super) fn overlaps(found: &mut Vec<String>, volume: &Value) {
    let (name, projected) = (text(volume, "name"), items(&volume["projected"], "sources"));
    if projected.iter().any(|source| source.as_object().is_some_and(Map::is_empty)) {
        found.push(format!("volume {name:?} (Projected) has no sources provided"));
    }
    let mut before: [File<'_>; MOST] = [("", "", volume); MOST];
    for (at, file) in projected.iter().chain([volume]).flat_map(files).take(MOST).enumerate() {
        before[at] = file;
        let Some(other) =
            before[..at].iter().find(|other| covers(other.0, file.0) || covers(file.0, other.0))
        else {
            continue;
        };
        let (one, two, of) = (file.0, other.0, called(file));
        found.push(match projected {
            [] => format!("volume {name:?} ({of}): overlapping paths: {one:?} with {two:?}"),
            _ => format!(
                "volume {name:?} (Projected): overlapping paths: {one:?} ({of}) with {two:?} ({})",
                called(*other)
            ),
        });
    }
}

fn files(holder: &Value) -> impl Iterator<Item = File<'_>> {
    SOURCES.into_iter().flat_map(move |(field, kind)| {
        let source = &holder[field];
        items(source, "items")
            .iter()
            .chain([source])
            .filter_map(move |file| Some((file["path"].as_str()?, kind, source)))
    })
}

fn covers(folder: &str, file: &str) -> bool {
    file.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn called((_, kind, source): File<'_>) -> String {
    source
        .field("secretName")
        .or(source.field("name"))
        .map_or_else(|| kind.to_owned(), |name| format!("{kind} {name}"))
}
