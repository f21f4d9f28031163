//! Validates pod volumes and the files that the kubelet projects into them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{AtLeast, AtMost, When};
use super::downward::{VOLUME_FIELDS, validate_field_ref, validate_resource_field_ref};
use super::{
    CompiledFieldRules, ErrorList, FieldPath, FieldRule, JsonLookupExt, SPEC, each, formats, has, items,
    names, pod_certificate, text, trust_bundle, volume_source,
};

/// Validates the volumes of a pod spec, and returns the valid ones by name.
pub(super) fn validate_volumes<'v>(
    errors: &mut ErrorList,
    spec: &'v Value,
    path: &FieldPath<'_>,
) -> BTreeMap<&'v str, &'v Value> {
    let mut usable = BTreeMap::new();
    for (path, volume) in each(spec, path, "volumes") {
        let before = errors.0.len();
        let name = text(volume, "name");
        // Fast path: most volumes have only a name and one source field.
        let mut fields =
            volume.as_object().into_iter().flat_map(serde_json::Map::keys).filter(|key| *key != "name");
        let only = fields.next().filter(|_| fields.next().is_none());
        volume_source::validate_pod_volume_source(errors, volume, &path, only.map(String::as_str));
        volume_source::validate_iscsi_interface_name(errors, volume, name, &path.child("name"));
        if errors.required(volume, &path, "name") {
            errors.check_format(&path, "name", name, names::dns1123_label);
        }
        if usable.contains_key(name) {
            errors.add(FieldError::duplicate(path.child("name"), name));
        }
        if errors.0.len() == before {
            usable.insert(name, volume);
        }
    }
    usable
}

/// Validates the names of the PVCs that a pod's ephemeral volumes get, `<pod>-<volume>`. No other volume of the
/// pod may refer to one of them.
pub(super) fn validate_ephemeral_claim_names(errors: &mut ErrorList, pod: &Value, _: &FieldPath<'_>) {
    let pod_name = text(&pod["metadata"], "name");
    let volumes = || each(&pod["spec"], SPEC, "volumes");
    let mut created = BTreeSet::new();
    for (path, volume) in volumes().filter(|(_, volume)| has(volume, "ephemeral") && !pod_name.is_empty()) {
        let name = text(volume, "name");
        let claim = format!("{pod_name}-{name}");
        for message in names::dns1123_subdomain(&claim) {
            errors.add(FieldError::invalid(
                path.child("name"),
                name,
                format!("PVC name {claim:?}: {message}"),
            ));
        }
        created.insert(claim);
    }
    for (path, volume) in volumes() {
        let claim = text(&volume["persistentVolumeClaim"], "claimName");
        let detail = "must not reference a PVC that gets created for an ephemeral volume";
        errors.ensure(
            &path.child("persistentVolumeClaim.claimName"),
            claim,
            !created.contains(claim),
            detail,
        );
    }
}

pub(super) fn validate_file_mode(errors: &mut ErrorList, mode: &Value, path: &FieldPath<'_>) {
    if mode.as_i64().is_some_and(|mode| !(0..=0o777).contains(&mode)) {
        let detail = "must be a number between 0 and 0777 (octal), both inclusive";
        errors.add(FieldError::invalid(path, mode.clone(), detail));
    }
}

fn validate_file_path(errors: &mut ErrorList, parent: &Value, path: &FieldPath<'_>) {
    if errors.required(parent, path, "path") {
        errors.check_format(path, "path", text(parent, "path"), formats::volume_file_path);
    }
}

/// Validates a `KeyToPath` item of a Secret or `ConfigMap` volume.
pub(super) fn validate_key_to_path(errors: &mut ErrorList, item: &Value, path: &FieldPath<'_>) {
    errors.required(item, path, "key");
    validate_file_path(errors, item, path);
    if let Some(value) = item.field("mode") {
        validate_file_mode(errors, value, &path.child("mode"));
    }
}

/// Validates a `DownwardAPIVolumeFile`. As upstream, errors carry the volume's path rather than the item's.
fn validate_downward_api_file(errors: &mut ErrorList, item: &Value, path: &FieldPath<'_>) {
    validate_file_path(errors, item, path);
    match (item.field("fieldRef"), item.field("resourceFieldRef")) {
        (None, None) => {
            errors.add(FieldError::required(path, "one of fieldRef and resourceFieldRef is required"));
        }
        (None, Some(reference)) => {
            validate_resource_field_ref(errors, reference, &path.child("resourceFieldRef"), true);
        }
        (Some(reference), other) => {
            validate_field_ref(errors, reference, &path.child("fieldRef"), VOLUME_FIELDS);
            if other.is_some() {
                let detail = "fieldRef and resourceFieldRef can not be specified simultaneously";
                errors.add(FieldError::invalid(path, "resource", detail));
            }
        }
    }
    if let Some(value) = item.field("mode") {
        validate_file_mode(errors, value, &path.child("mode"));
    }
}

/// Validates a projected volume, whose sources must not have conflicting file paths.
pub(super) fn validate_projected_volume<'v>(errors: &mut ErrorList, volume: &'v Value, path: &FieldPath<'_>) {
    let mut files = BTreeSet::new();
    for (item_path, source) in each(volume, path, "sources") {
        let mut check_unique_path = |errors: &mut ErrorList, file: &'v str, shown: &str| {
            if !file.is_empty() && !files.insert(file) {
                errors.add(FieldError::invalid(path, shown, "conflicting duplicate paths"));
            }
        };
        for key in ["secret", "configMap"] {
            let Some(projection) = source.field(key) else { continue };
            let item_path = item_path.child(key);
            errors.required(projection, &item_path, "name");
            for (item_path, item) in each(projection, &item_path, "items") {
                validate_key_to_path(errors, item, &item_path);
                check_unique_path(errors, text(item, "path"), text(projection, "name"));
            }
        }
        for item in source.field("downwardAPI").map(|api| items(api, "items")).into_iter().flatten() {
            validate_downward_api_file(errors, item, &item_path.child("downwardAPI"));
            check_unique_path(errors, text(item, "path"), text(item, "path"));
        }
        if let Some(token) = source.field("serviceAccountToken") {
            TOKEN.apply(
                errors,
                &token["expirationSeconds"],
                &item_path.child("serviceAccountToken.expirationSeconds"),
            );
            validate_file_path(errors, token, path);
        }
        CERTIFICATES.apply(errors, source, &item_path);
        let certificate_files =
            pod_certificate::FILE_PATH_FIELDS.map(|key| text(&source["podCertificate"], key));
        for file in certificate_files.into_iter().chain([text(&source["clusterTrustBundle"], "path")]) {
            check_unique_path(errors, file, file);
        }
        if source.as_object().is_some_and(|source| source.len() > 1) {
            let detail = "may not specify more than 1 volume type per source";
            errors.add(FieldError::forbidden(item_path, detail));
        }
    }
}

pub(super) fn validate_downward_api_volume(errors: &mut ErrorList, volume: &Value, path: &FieldPath<'_>) {
    items(volume, "items").iter().for_each(|file| validate_downward_api_file(errors, file, path));
}

static CERTIFICATES: LazyLock<CompiledFieldRules> = LazyLock::new(|| {
    CompiledFieldRules::new(&[
        ("clusterTrustBundle", When(Value::is_object, trust_bundle::PROJECTION)),
        ("podCertificate", When(Value::is_object, pod_certificate::PROJECTION)),
    ])
});

/// Bounds for a service account token's `expirationSeconds`.
pub(super) const TOKEN_EXPIRATION_SECONDS: &[FieldRule] = &[
    ("", AtLeast(600, "may not specify a duration less than 10 minutes")),
    ("", AtMost(1 << 32, "may not specify a duration larger than 2^32 seconds")),
];
static TOKEN: LazyLock<CompiledFieldRules> =
    LazyLock::new(|| CompiledFieldRules::new(TOKEN_EXPIRATION_SECONDS));
