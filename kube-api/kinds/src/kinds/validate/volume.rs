//! Volumes of pods, and the files that a node agent puts into them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{AtLeast, AtMost, When};
use super::downward::{FILE_FIELDS, field_reference, resource_reference};
use super::{
    Checks, Errors, Line, Path, Reach, each, formats, items, names, pod_certificate, source, text,
    trust_bundle,
};

/// The volumes of a pod's specification; answers those that containers can use, by name.
pub(super) fn volumes<'v>(
    errors: &mut Errors,
    spec: &'v Value,
    path: &Path<'_>,
) -> BTreeMap<&'v str, &'v Value> {
    let mut usable = BTreeMap::new();
    for (path, volume) in each(spec, path, "volumes") {
        let before = errors.0.len();
        let name = text(volume, "name");
        // Most volumes have a name and one source.
        let mut fields =
            volume.as_object().into_iter().flat_map(serde_json::Map::keys).filter(|key| *key != "name");
        let only = fields.next().filter(|_| fields.next().is_none());
        source::of_pod(errors, volume, &path, only.map(String::as_str));
        if errors.required(volume, &path, "name") {
            errors.format(&path, "name", name, names::dns1123_label);
        }
        if usable.contains_key(name) {
            errors.add(FieldError::duplicate(path.to("name"), name));
        }
        if errors.0.len() == before {
            usable.insert(name, volume);
        }
    }
    usable
}

pub(super) fn mode(errors: &mut Errors, mode: &Value, path: &Path<'_>) {
    if mode.as_i64().is_some_and(|mode| !(0..=0o777).contains(&mode)) {
        let detail = "must be a number between 0 and 0777 (octal), both inclusive";
        errors.add(FieldError::invalid(path, mode.clone(), detail));
    }
}

fn file(errors: &mut Errors, holder: &Value, path: &Path<'_>) {
    if errors.required(holder, path, "path") {
        errors.format(path, "path", text(holder, "path"), formats::file);
    }
}

/// A key and the file it becomes.
pub(super) fn key_to_path(errors: &mut Errors, item: &Value, path: &Path<'_>) {
    errors.required(item, path, "key");
    file(errors, item, path);
    if let Some(value) = item.field("mode") {
        mode(errors, value, &path.to("mode"));
    }
}

/// A field and the file it becomes. The path is the volume's, as in upstream.
fn downward_file(errors: &mut Errors, item: &Value, path: &Path<'_>) {
    file(errors, item, path);
    match (item.field("fieldRef"), item.field("resourceFieldRef")) {
        (None, None) => {
            errors.add(FieldError::required(path, "one of fieldRef and resourceFieldRef is required"));
        }
        (None, Some(reference)) => {
            resource_reference(errors, reference, &path.to("resourceFieldRef"), true);
        }
        (Some(reference), other) => {
            field_reference(errors, reference, &path.to("fieldRef"), FILE_FIELDS);
            if other.is_some() {
                let detail = "fieldRef and resourceFieldRef can not be specified simultaneously";
                errors.add(FieldError::invalid(path, "resource", detail));
            }
        }
    }
    if let Some(value) = item.field("mode") {
        mode(errors, value, &path.to("mode"));
    }
}

/// Several sources in one volume, whose files must not hide each other.
pub(super) fn projected<'v>(errors: &mut Errors, volume: &'v Value, path: &Path<'_>) {
    let mut files = BTreeSet::new();
    for (here, source) in each(volume, path, "sources") {
        let mut distinct = |errors: &mut Errors, file: &'v str, shown: &str| {
            if !file.is_empty() && !files.insert(file) {
                errors.add(FieldError::invalid(path, shown, "conflicting duplicate paths"));
            }
        };
        for key in ["secret", "configMap"] {
            let Some(projection) = source.field(key) else { continue };
            let here = here.to(key);
            errors.required(projection, &here, "name");
            for (here, item) in each(projection, &here, "items") {
                key_to_path(errors, item, &here);
                distinct(errors, text(item, "path"), text(projection, "name"));
            }
        }
        for item in source.field("downwardAPI").map(|api| items(api, "items")).into_iter().flatten() {
            downward_file(errors, item, &here.to("downwardAPI"));
            distinct(errors, text(item, "path"), text(item, "path"));
        }
        if let Some(token) = source.field("serviceAccountToken") {
            TOKEN.apply(
                errors,
                &token["expirationSeconds"],
                &here.to("serviceAccountToken.expirationSeconds"),
            );
            file(errors, token, path);
        }
        CERTIFICATES.apply(errors, source, &here);
        let of_pod = pod_certificate::FILES.map(|key| text(&source["podCertificate"], key));
        for file in of_pod.into_iter().chain([text(&source["clusterTrustBundle"], "path")]) {
            distinct(errors, file, file);
        }
        if source.as_object().is_some_and(|source| source.len() > 1) {
            let detail = "may not specify more than 1 volume type per source";
            errors.add(FieldError::forbidden(here, detail));
        }
    }
}

pub(super) fn downward(errors: &mut Errors, volume: &Value, path: &Path<'_>) {
    items(volume, "items").iter().for_each(|file| downward_file(errors, file, path));
}

static CERTIFICATES: LazyLock<Checks> = LazyLock::new(|| {
    Checks::new(&[
        ("clusterTrustBundle", When(Value::is_object, trust_bundle::PROJECTION)),
        ("podCertificate", When(Value::is_object, pod_certificate::PROJECTION)),
    ])
});

/// How long a token may last.
pub(super) const TOKEN_SECONDS: &[Line] = &[
    ("", AtLeast(600, "may not specify a duration less than 10 minutes")),
    ("", AtMost(1 << 32, "may not specify a duration larger than 2^32 seconds")),
];
static TOKEN: LazyLock<Checks> = LazyLock::new(|| Checks::new(TOKEN_SECONDS));
