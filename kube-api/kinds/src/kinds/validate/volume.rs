//! Validates pod volumes and the files that the kubelet projects into them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{AtLeast, AtMost, When};
use super::downward::{DownwardTarget, validate_field_ref, validate_resource_field_ref};
use super::{
    CompiledFieldRules, ErrorList, FieldPath, FieldRule, JsonLookupExt, SPEC, each, formats, has, items,
    names, pod_certificate, text, trust_bundle, volume_source,
};

/// Bounds for a service account token's `expirationSeconds`.
pub(super) const TOKEN_EXPIRATION_SECONDS: &[FieldRule] = &[
    ("", AtLeast(600, "may not specify a duration less than 10 minutes")),
    ("", AtMost(1 << 32, "may not specify a duration larger than 2^32 seconds")),
];

static TOKEN: LazyLock<CompiledFieldRules> =
    LazyLock::new(|| CompiledFieldRules::new(TOKEN_EXPIRATION_SECONDS));

static CERTIFICATES: LazyLock<CompiledFieldRules> = LazyLock::new(|| {
    CompiledFieldRules::new(&[
        ("clusterTrustBundle", When(Value::is_object, trust_bundle::PROJECTION)),
        ("podCertificate", When(Value::is_object, pod_certificate::PROJECTION)),
    ])
});

/// Validates the volumes of a pod spec, and returns the valid ones by name.
pub(super) fn validate_volumes<'v>(
    errors: &mut ErrorList,
    spec: &'v Value,
    path: &FieldPath<'_>,
) -> BTreeMap<&'v str, &'v Value> {
    let mut valid = BTreeMap::new();
    for (path, volume) in each(spec, path, "volumes") {
        let error_count = errors.0.len();
        let name = text(volume, "name");

        volume_source::validate_pod_volume_source(errors, volume, &path);
        volume_source::validate_iscsi_interface_name(errors, volume, name, &path.child("name"));
        errors.required_format(volume, &path, "name", names::dns1123_label);
        if valid.contains_key(name) {
            errors.add(FieldError::duplicate(path.child("name"), name));
        }

        if errors.0.len() == error_count {
            valid.insert(name, volume);
        }
    }
    valid
}

/// Validates the names of the PVCs that a pod's ephemeral volumes get, `<pod>-<volume>`. No other volume of the
/// pod may refer to one of them.
pub(super) fn validate_ephemeral_claim_names(errors: &mut ErrorList, pod: &Value, _: &FieldPath<'_>) {
    let pod_name = text(&pod["metadata"], "name");
    if pod_name.is_empty() {
        return;
    }

    let mut created = BTreeSet::new();
    for (path, volume) in each(&pod["spec"], SPEC, "volumes") {
        if !has(volume, "ephemeral") {
            continue;
        }
        let name = text(volume, "name");
        let claim = format!("{pod_name}-{name}");
        for message in names::dns1123_subdomain(&claim) {
            errors.invalid(&path.child("name"), name, &format!("PVC name {claim:?}: {message}"));
        }
        created.insert(claim);
    }

    for (path, volume) in each(&pod["spec"], SPEC, "volumes") {
        let claim = text(&volume["persistentVolumeClaim"], "claimName");
        if created.contains(claim) {
            let detail = "must not reference a PVC that gets created for an ephemeral volume";
            errors.invalid(&path.child("persistentVolumeClaim.claimName"), claim, detail);
        }
    }
}

pub(super) fn validate_file_mode(errors: &mut ErrorList, mode: &Value, path: &FieldPath<'_>) {
    if mode.as_i64().is_some_and(|mode| !(0..=0o777).contains(&mode)) {
        errors.invalid(path, mode, "must be a number between 0 and 0777 (octal), both inclusive");
    }
}

fn validate_file_path(errors: &mut ErrorList, parent: &Value, path: &FieldPath<'_>) {
    errors.required_format(parent, path, "path", formats::volume_file_path);
}

/// Validates a `KeyToPath` item of a Secret or `ConfigMap` volume.
pub(super) fn validate_key_to_path(errors: &mut ErrorList, item: &Value, path: &FieldPath<'_>) {
    errors.required(item, path, "key");
    validate_file_path(errors, item, path);
    if let Some(mode) = item.field("mode") {
        validate_file_mode(errors, mode, &path.child("mode"));
    }
}

pub(super) fn validate_downward_api_volume(errors: &mut ErrorList, volume: &Value, path: &FieldPath<'_>) {
    for file in items(volume, "items") {
        validate_downward_api_file(errors, file, path);
    }
}

/// Validates a `DownwardAPIVolumeFile`. As upstream, errors carry the volume's path rather than the item's.
fn validate_downward_api_file(errors: &mut ErrorList, item: &Value, path: &FieldPath<'_>) {
    validate_file_path(errors, item, path);

    if let Some(reference) = item.field("fieldRef") {
        validate_field_ref(errors, reference, &path.child("fieldRef"), DownwardTarget::Volume);
        if item.field("resourceFieldRef").is_some() {
            errors.invalid(
                path,
                "resource",
                "fieldRef and resourceFieldRef can not be specified simultaneously",
            );
        }
    } else if let Some(reference) = item.field("resourceFieldRef") {
        let path = &path.child("resourceFieldRef");
        validate_resource_field_ref(errors, reference, path, DownwardTarget::Volume);
    } else {
        errors.add(FieldError::required(path, "one of fieldRef and resourceFieldRef is required"));
    }

    if let Some(mode) = item.field("mode") {
        validate_file_mode(errors, mode, &path.child("mode"));
    }
}

/// Validates a projected volume, whose sources must not have conflicting file paths.
pub(super) fn validate_projected_volume(errors: &mut ErrorList, volume: &Value, path: &FieldPath<'_>) {
    let mut files = ProjectedFiles { volume_path: path, seen: BTreeSet::new() };
    for (source_path, source) in each(volume, path, "sources") {
        for key in ["secret", "configMap"] {
            let Some(projection) = source.field(key) else { continue };
            let projection_path = source_path.child(key);
            errors.required(projection, &projection_path, "name");
            for (item_path, item) in each(projection, &projection_path, "items") {
                validate_key_to_path(errors, item, &item_path);
                files.insert(errors, text(item, "path"), text(projection, "name"));
            }
        }

        if let Some(projection) = source.field("downwardAPI") {
            for item in items(projection, "items") {
                validate_downward_api_file(errors, item, &source_path.child("downwardAPI"));
                let file = text(item, "path");
                files.insert(errors, file, file);
            }
        }

        if let Some(token) = source.field("serviceAccountToken") {
            let expiration_path = source_path.child("serviceAccountToken.expirationSeconds");
            TOKEN.apply(errors, &token["expirationSeconds"], &expiration_path);
            validate_file_path(errors, token, path);
        }

        CERTIFICATES.apply(errors, source, &source_path);
        for key in pod_certificate::FILE_PATH_FIELDS {
            let file = text(&source["podCertificate"], key);
            files.insert(errors, file, file);
        }
        let bundle_file = text(&source["clusterTrustBundle"], "path");
        files.insert(errors, bundle_file, bundle_file);

        if source.as_object().is_some_and(|source| source.len() > 1) {
            let detail = "may not specify more than 1 volume type per source";
            errors.add(FieldError::forbidden(source_path, detail));
        }
    }
}

/// The files that the sources of a projected volume write.
struct ProjectedFiles<'a> {
    volume_path: &'a FieldPath<'a>,
    seen: BTreeSet<&'a str>,
}

impl<'a> ProjectedFiles<'a> {
    /// Records a file, unless its path is empty. A conflict is reported with `shown` as the invalid value.
    fn insert(&mut self, errors: &mut ErrorList, file: &'a str, shown: &str) {
        if !file.is_empty() && !self.seen.insert(file) {
            errors.invalid(self.volume_path, shown, "conflicting duplicate paths");
        }
    }
}
