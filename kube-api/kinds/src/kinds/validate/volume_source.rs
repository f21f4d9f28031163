//! Validates volume sources, in pods and in `PersistentVolume` objects.

use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{
    Forbidden, Format, InRange, Include, Invalid, MaxBytes, OneOfIfSet, ReportAs, Required, RequiredFormat,
    StrictFormat, When, With,
};
use super::{
    CompiledFieldRules, ErrorList, FieldConstraint, FieldPath, FieldRule, formats, has, is_true, names, pvc,
    storage, text, volume,
};

const REQUIRED: FieldConstraint = Required("");

/// All volume sources by field name, with the rules that pods and PVs share, in the order in which upstream
/// validates them.
const SOURCES: &[(&str, &[FieldRule])] = &[
    ("emptyDir", &[("sizeLimit", When(is_negative, &[("", INVALID_SIZE_LIMIT)]))]),
    ("hostPath", &[("path", RequiredFormat(formats::no_backsteps)), ("type", OneOfIfSet(HOST_PATH_TYPES))]),
    ("gitRepo", &[("repository", REQUIRED), ("directory", Format(formats::descending_path))]),
    // Upstream reports this source without its `gce` prefix.
    ("gcePersistentDisk", &[("", ReportAs("persistentDisk", &Include(&[("pdName", REQUIRED), PARTITION])))]),
    ("awsElasticBlockStore", &[("volumeID", REQUIRED), PARTITION]),
    ("secret", &[("secretName", REQUIRED), MODE, ("items[]", With(volume::validate_key_to_path))]),
    ("nfs", &[("server|path", REQUIRED), ("path", StrictFormat(formats::absolute_path))]),
    ("iscsi", ISCSI),
    (
        "glusterfs",
        &[("endpoints|path", REQUIRED), ("endpointsNamespace", StrictFormat(names::dns1123_label))],
    ),
    ("flocker", FLOCKER),
    ("persistentVolumeClaim", &[("claimName", REQUIRED)]),
    ("rbd", &[("monitors|image", REQUIRED)]),
    ("cinder", &[("volumeID", REQUIRED)]),
    ("cephfs", &[("monitors", REQUIRED)]),
    ("quobyte", QUOBYTE),
    ("downwardAPI", &[MODE, ("", With(volume::validate_downward_api_volume))]),
    ("fc", FIBRE_CHANNEL),
    ("flexVolume", &[("driver", REQUIRED), ("options[]", With(validate_flex_option))]),
    ("configMap", &[("name", REQUIRED), MODE, ("items[]", With(volume::validate_key_to_path))]),
    ("azureFile", AZURE_FILE),
    ("vsphereVolume", &[("volumePath", REQUIRED)]),
    ("photonPersistentDisk", &[("pdID", REQUIRED)]),
    ("portworxVolume", &[("volumeID", REQUIRED)]),
    ("azureDisk", AZURE_DISK),
    ("storageos", STORAGE_OS),
    ("projected", &[MODE, ("", With(volume::validate_projected_volume))]),
    ("scaleIO", &[("gateway|system|volumeName", REQUIRED)]),
    ("local", &[("path", RequiredFormat(formats::no_backsteps))]),
    ("csi", &[("driver", storage::DRIVER_NAME)]),
    ("ephemeral", EPHEMERAL),
    ("image", &[("pullPolicy", OneOfIfSet(&["Always", "IfNotPresent", "Never"]))]),
];

const MODE: FieldRule = ("defaultMode", With(volume::validate_file_mode));
const INVALID_SIZE_LIMIT: FieldConstraint = Forbidden("SizeLimit field must be a valid resource quantity");
const PARTITION: FieldRule = ("partition", InRange(1, 255));
const HOST_PORT_PAIRS_MESSAGE: &str = "must be a host:port pair or multiple pairs separated by commas";
const SECRET_NAME: FieldConstraint = RequiredFormat(names::dns1123_subdomain);
const SECRET: FieldConstraint =
    Include(&[("name", SECRET_NAME), ("namespace", RequiredFormat(names::dns1123_label))]);

const PERSISTENT_CSI: &[FieldRule] = &[
    ("volumeHandle", REQUIRED),
    ("controllerPublishSecretRef|controllerExpandSecretRef|nodePublishSecretRef|nodeExpandSecretRef", SECRET),
];
const ISCSI: &[FieldRule] = &[
    ("targetPortal", REQUIRED),
    ("iqn", RequiredFormat(validate_iscsi_name)),
    ("lun", InRange(0, 255)),
    ("", When(uses_chap, &[("secretRef", When(Value::is_null, &[("", REQUIRED)]))])),
    // Upstream reports this field in lower case.
    ("initiatorName", ReportAs("initiatorname", &StrictFormat(validate_iscsi_name))),
];
const FLOCKER: &[FieldRule] = &[
    ("", Required("one of datasetName and datasetUUID is required")),
    ("", With(validate_single_dataset)),
    ("datasetName", Format(|name| formats::error_unless(!name.contains('/'), "must not contain '/'"))),
];
const QUOBYTE: &[FieldRule] = &[
    ("registry", Required(HOST_PORT_PAIRS_MESSAGE)),
    ("registry", Format(validate_host_port_pairs)),
    ("tenant", MaxBytes(64)),
    ("volume", REQUIRED),
];
const FIBRE_CHANNEL: &[FieldRule] = &[
    ("", When(|source| !has(source, "wwids"), &[("targetWWNs", NO_TARGET)])),
    ("", When(|source| has(source, "wwids"), &[("targetWWNs", TWO_TARGETS)])),
    ("", When(|source| has(source, "targetWWNs"), &[("lun", NO_LUN), ("lun", InRange(0, 255))])),
];
const NO_TARGET: FieldConstraint = Required("must specify either targetWWNs or wwids, but not both");
const TWO_TARGETS: FieldConstraint = Invalid("targetWWNs and wwids can not be specified simultaneously");
const NO_LUN: FieldConstraint = Required("lun is required if targetWWNs is specified");
const AZURE_FILE: &[FieldRule] =
    &[("secretName|shareName", REQUIRED), ("secretNamespace", When(Value::is_string, &[("", REQUIRED)]))];
const AZURE_DISK: &[FieldRule] = &[
    ("diskName|diskURI", REQUIRED),
    ("cachingMode", OneOfIfSet(&["None", "ReadOnly", "ReadWrite"])),
    ("kind", OneOfIfSet(&["Dedicated", "Managed", "Shared"])),
    ("", With(validate_disk_uri)),
];
const STORAGE_OS: &[FieldRule] = &[
    ("volumeName", RequiredFormat(names::dns1123_label)),
    ("volumeNamespace", Format(names::dns1123_label)),
];
const EPHEMERAL: &[FieldRule] =
    &[("volumeClaimTemplate", REQUIRED), ("volumeClaimTemplate", With(pvc::validate_claim_template))];

const HOST_PATH_TYPES: &[&str] =
    &["", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"];

/// Returns the additional rules for a source in a pod.
fn pod_rules(source: &str) -> &'static [FieldRule] {
    match source {
        "cinder" | "storageos" => &[("secretRef.name", REQUIRED)],
        "csi" => &[("nodePublishSecretRef.name", SECRET_NAME)],
        _ => &[],
    }
}

/// Returns the additional rules for a source in a `PersistentVolume`.
fn persistent_volume_rules(source: &str) -> &'static [FieldRule] {
    match source {
        "iscsi" => &[("secretRef.name", REQUIRED)],
        "cinder" | "storageos" => &[("secretRef.name|namespace", REQUIRED)],
        "csi" => PERSISTENT_CSI,
        _ => &[],
    }
}

/// Validates the source of a pod's volume.
pub(super) fn validate_pod_volume_source(errors: &mut ErrorList, volume: &Value, path: &FieldPath<'_>) {
    static TABLE: LazyLock<Vec<CompiledSource>> = LazyLock::new(|| compile_sources(pod_rules));

    // Fast path: most volumes have only a name and one source field, so the others need no lookup.
    let only_field = only_source_field(volume);
    let candidates = TABLE.iter().filter(|source| only_field.is_none_or(|field| field == source.field));
    validate_single_source(errors, volume, path, candidates);
}

/// Returns a volume's field other than `name`, if it has exactly one.
fn only_source_field(volume: &Value) -> Option<&str> {
    let mut fields = volume.as_object()?.keys().filter(|key| *key != "name");
    match (fields.next(), fields.next()) {
        (Some(field), None) => Some(field.as_str()),
        _ => None,
    }
}

/// Validates the source of a `PersistentVolume`.
pub(super) fn validate_persistent_volume_source(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    static TABLE: LazyLock<Vec<CompiledSource>> = LazyLock::new(|| compile_sources(persistent_volume_rules));
    validate_single_source(errors, spec, path, TABLE.iter());
}

struct CompiledSource {
    field: &'static str,
    rules: CompiledFieldRules,
}

fn compile_sources(extra_rules: fn(&str) -> &'static [FieldRule]) -> Vec<CompiledSource> {
    SOURCES
        .iter()
        .map(|&(field, shared_rules)| {
            let rules = [shared_rules, extra_rules(field)].concat();
            CompiledSource { field, rules: CompiledFieldRules::new(&rules) }
        })
        .collect()
}

/// Validates the first of `candidates` that `parent` sets, and rejects any others.
fn validate_single_source(
    errors: &mut ErrorList,
    parent: &Value,
    path: &FieldPath<'_>,
    candidates: impl Iterator<Item = &'static CompiledSource>,
) {
    let mut present = candidates.filter(|source| has(parent, source.field));
    match present.next() {
        Some(source) => source.rules.apply(errors, &parent[source.field], &path.child(source.field)),
        None => errors.add(FieldError::required(path, "must specify a volume type")),
    }
    for source in present {
        errors
            .add(FieldError::forbidden(path.child(source.field), "may not specify more than 1 volume type"));
    }
}

fn is_negative(amount: &Value) -> bool {
    amount.as_str().is_some_and(|amount| amount.starts_with('-'))
}

fn uses_chap(iscsi: &Value) -> bool {
    is_true(iscsi, "chapAuthDiscovery") || is_true(iscsi, "chapAuthSession")
}

fn validate_iscsi_name(name: &str) -> Vec<String> {
    const EUI_DIGITS: usize = 16;
    const NAA_DIGITS: usize = 32;

    let is_valid = match name.get(..3) {
        Some("iqn") => is_iscsi_qualified_name(name),
        Some("eui") => has_iscsi_id(name, EUI_DIGITS),
        Some("naa") => has_iscsi_id(name, NAA_DIGITS),
        _ => return vec!["must be valid format starting with iqn, eui, or naa".to_owned()],
    };
    formats::error_unless(is_valid, "must be valid format")
}

/// Whether `name` has exactly `digits` alphanumeric characters after a prefix such as `eui.`.
fn has_iscsi_id(name: &str, digits: usize) -> bool {
    let Some(id) = name.get("eui.".len()..) else { return false };
    id.len() == digits && id.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

/// Whether `name` has the form `iqn.YYYY-MM.AUTHORITY:TARGET`.
fn is_iscsi_qualified_name(name: &str) -> bool {
    let Some(rest) = name.strip_prefix("iqn.") else { return false };
    let Some((date, rest)) = rest.split_once('.') else { return false };
    let Some((year, month)) = date.split_once('-') else { return false };
    let Some((authority, target)) = rest.split_once(':') else { return false };

    is_digits(year, 4)
        && is_digits(month, 2)
        && !authority.is_empty()
        && authority.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte))
        && !target.is_empty()
        && !target.contains(|c: char| c.is_ascii_whitespace() || ",;*&$|".contains(c))
}

fn is_digits(text: &str, count: usize) -> bool {
    text.len() == count && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Validates the length of the iSCSI interface name that a volume with an `initiatorName` gets on its node.
pub(super) fn validate_iscsi_interface_name(
    errors: &mut ErrorList,
    volume: &Value,
    name: &str,
    path: &FieldPath<'_>,
) {
    let source = &volume["iscsi"];
    if has(source, "initiatorName") && name.len() + text(source, "targetPortal").len() >= 64 {
        let detail = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if \
            iscsi.initiatorName is specified.";
        errors.invalid(path, name, detail);
    }
}

fn validate_flex_option(errors: &mut ErrorList, _: &Value, path: &FieldPath<'_>) {
    let key = path.map_key();
    let domain = key.split('/').next().unwrap_or(key).to_lowercase();

    // The leading dot makes one suffix match both a domain and its subdomains.
    let dotted = format!(".{domain}");
    if dotted.ends_with(".k8s.io") || dotted.ends_with(".kubernetes.io") {
        errors.invalid(path, key, "kubernetes.io and k8s.io namespaces are reserved");
    }
}

fn validate_host_port_pairs(list: &str) -> Vec<String> {
    formats::error_unless(list.split(',').all(|pair| pair.contains(':')), HOST_PORT_PAIRS_MESSAGE)
}

fn validate_single_dataset(errors: &mut ErrorList, source: &Value, path: &FieldPath<'_>) {
    if has(source, "datasetName") && has(source, "datasetUUID") {
        errors.invalid(path, "resource", "datasetName and datasetUUID can not be specified simultaneously");
    }
}

fn validate_disk_uri(errors: &mut ErrorList, disk: &Value, path: &FieldPath<'_>) {
    const MANAGED: &str =
        "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}";
    const BLOB: &str = "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd";

    let uri = text(disk, "diskURI");
    let (prefix, form) =
        if disk["kind"] == "Managed" { ("/subscriptions/", MANAGED) } else { ("https://", BLOB) };
    if !uri.starts_with(prefix) {
        errors.add(FieldError::not_supported(path.child("diskURI"), uri, &[form]));
    }
}
