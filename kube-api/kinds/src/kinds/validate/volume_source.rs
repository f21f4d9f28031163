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

/// A volume source: its field name, its common rules, and its extra rules in a pod and in a PV.
type VolumeSourceRules = (&'static str, &'static [FieldRule], [&'static [FieldRule]; 2]);
const NO_EXTRA_RULES: [&[FieldRule]; 2] = [&[], &[]];
const WITH_SECRET: [&[FieldRule]; 2] =
    [&[("secretRef.name", REQUIRED)], &[("secretRef.name|namespace", REQUIRED)]];

/// All volume sources, in the order in which upstream validates them.
#[rustfmt::skip]
const SOURCES: &[VolumeSourceRules] = &[
    ("emptyDir", &[("sizeLimit", When(is_negative, &[("", INVALID_SIZE_LIMIT)]))], NO_EXTRA_RULES),
    ("hostPath", &[("path", RequiredFormat(formats::no_backsteps)), ("type", OneOfIfSet(HOST_PATH_TYPES))], NO_EXTRA_RULES),
    ("gitRepo", &[("repository", REQUIRED), ("directory", Format(formats::descending_path))], NO_EXTRA_RULES),
    ("gcePersistentDisk", &[("", ReportAs("persistentDisk", &Include(&[("pdName", REQUIRED), PARTITION])))], NO_EXTRA_RULES),
    ("awsElasticBlockStore", &[("volumeID", REQUIRED), PARTITION], NO_EXTRA_RULES),
    ("secret", &[("secretName", REQUIRED), MODE, ("items[]", With(volume::validate_key_to_path))], NO_EXTRA_RULES),
    ("nfs", &[("server|path", REQUIRED), ("path", StrictFormat(validate_absolute_path))], NO_EXTRA_RULES),
    ("iscsi", ISCSI, [&[], &[("secretRef.name", REQUIRED)]]),
    ("glusterfs", &[("endpoints|path", REQUIRED), ("endpointsNamespace", StrictFormat(names::dns1123_label))], NO_EXTRA_RULES),
    ("flocker", FLOCKER, NO_EXTRA_RULES),
    ("persistentVolumeClaim", &[("claimName", REQUIRED)], NO_EXTRA_RULES),
    ("rbd", &[("monitors|image", REQUIRED)], NO_EXTRA_RULES),
    ("cinder", &[("volumeID", REQUIRED)], WITH_SECRET),
    ("cephfs", &[("monitors", REQUIRED)], NO_EXTRA_RULES),
    ("quobyte", &[("registry", Required(HOST_PORT_PAIRS_MESSAGE)), ("registry", Format(validate_host_port_pairs)), ("tenant", MaxBytes(64)), ("volume", REQUIRED)], NO_EXTRA_RULES),
    ("downwardAPI", &[MODE, ("", With(volume::validate_downward_api_volume))], NO_EXTRA_RULES),
    ("fc", FIBRE_CHANNEL, NO_EXTRA_RULES),
    ("flexVolume", &[("driver", REQUIRED), ("options[]", With(validate_flex_option))], NO_EXTRA_RULES),
    ("configMap", &[("name", REQUIRED), MODE, ("items[]", With(volume::validate_key_to_path))], NO_EXTRA_RULES),
    ("azureFile", &[("secretName|shareName", REQUIRED), ("secretNamespace", When(Value::is_string, &[("", REQUIRED)]))], NO_EXTRA_RULES),
    ("vsphereVolume", &[("volumePath", REQUIRED)], NO_EXTRA_RULES),
    ("photonPersistentDisk", &[("pdID", REQUIRED)], NO_EXTRA_RULES),
    ("portworxVolume", &[("volumeID", REQUIRED)], NO_EXTRA_RULES),
    ("azureDisk", AZURE_DISK, NO_EXTRA_RULES),
    ("storageos", STORAGE_OS, WITH_SECRET),
    ("projected", &[MODE, ("", With(volume::validate_projected_volume))], NO_EXTRA_RULES),
    ("scaleIO", &[("gateway|system|volumeName", REQUIRED)], NO_EXTRA_RULES),
    ("local", &[("path", RequiredFormat(formats::no_backsteps))], NO_EXTRA_RULES),
    ("csi", &[("driver", storage::DRIVER_NAME)], [&[("nodePublishSecretRef.name", SECRET_NAME)], PERSISTENT_CSI]),
    ("ephemeral", &[("volumeClaimTemplate", REQUIRED), ("volumeClaimTemplate", With(pvc::validate_claim_template))], NO_EXTRA_RULES),
    ("image", &[("pullPolicy", OneOfIfSet(&["Always", "IfNotPresent", "Never"]))], NO_EXTRA_RULES),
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
    (
        "",
        When(
            |it| is_true(it, "chapAuthDiscovery") || is_true(it, "chapAuthSession"),
            &[("secretRef", When(Value::is_null, &[("", REQUIRED)]))],
        ),
    ),
    ("initiatorName", ReportAs("initiatorname", &StrictFormat(validate_iscsi_name))),
];
const FLOCKER: &[FieldRule] = &[
    ("", Required("one of datasetName and datasetUUID is required")),
    ("", With(validate_single_dataset)),
    ("datasetName", Format(|name| formats::error_unless(!name.contains('/'), "must not contain '/'"))),
];
const FIBRE_CHANNEL: &[FieldRule] = &[
    ("", When(|it| !has(it, "wwids"), &[("targetWWNs", NO_TARGET)])),
    ("", When(|it| has(it, "wwids"), &[("targetWWNs", TWO_TARGETS)])),
    ("", When(|it| has(it, "targetWWNs"), &[("lun", NO_LUN), ("lun", InRange(0, 255))])),
];
const NO_TARGET: FieldConstraint = Required("must specify either targetWWNs or wwids, but not both");
const TWO_TARGETS: FieldConstraint = Invalid("targetWWNs and wwids can not be specified simultaneously");
const NO_LUN: FieldConstraint = Required("lun is required if targetWWNs is specified");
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

const HOST_PATH_TYPES: &[&str] =
    &["", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"];

fn validate_absolute_path(path: &str) -> Vec<String> {
    formats::error_unless(path.starts_with('/'), "must be an absolute path")
}

/// Validates the source of a pod's volume. If `only` is set, only that source field is considered.
pub(super) fn validate_pod_volume_source(
    errors: &mut ErrorList,
    volume: &Value,
    path: &FieldPath<'_>,
    only: Option<&str>,
) {
    static TABLE: LazyLock<Vec<(&str, CompiledFieldRules)>> = LazyLock::new(|| compile_source_checks(0));
    validate_single_source(
        errors,
        volume,
        path,
        TABLE.iter().filter(|(name, _)| only.is_none_or(|only| only == *name)),
    );
}

/// Validates the source of a `PersistentVolume`.
pub(super) fn validate_persistent_volume_source(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    static TABLE: LazyLock<Vec<(&str, CompiledFieldRules)>> = LazyLock::new(|| compile_source_checks(1));
    validate_single_source(errors, spec, path, TABLE.iter());
}

fn compile_source_checks(column: usize) -> Vec<(&'static str, CompiledFieldRules)> {
    SOURCES
        .iter()
        .map(|(name, lines, own)| (*name, CompiledFieldRules::new(&[*lines, own[column]].concat())))
        .collect()
}

fn validate_single_source(
    errors: &mut ErrorList,
    parent: &Value,
    path: &FieldPath<'_>,
    sources: impl Iterator<Item = &'static (&'static str, CompiledFieldRules)>,
) {
    let mut present = sources.filter(|(name, _)| has(parent, name));
    match present.next() {
        Some((name, checks)) => checks.apply(errors, &parent[*name], &path.child(name)),
        None => errors.add(FieldError::required(path, "must specify a volume type")),
    }
    for (name, _) in present {
        errors.add(FieldError::forbidden(path.child(name), "may not specify more than 1 volume type"));
    }
}

fn is_negative(amount: &Value) -> bool {
    amount.as_str().is_some_and(|amount| amount.starts_with('-'))
}

fn validate_iscsi_name(name: &str) -> Vec<String> {
    let is_id = |digits: usize| {
        name.get(4..).is_some_and(|id| id.len() == digits && id.bytes().all(|b| b.is_ascii_alphanumeric()))
    };
    let is_valid = match name.get(..3) {
        Some("iqn") => is_iscsi_qualified_name(name),
        Some("eui") => is_id(16),
        Some("naa") => is_id(32),
        _ => return vec!["must be valid format starting with iqn, eui, or naa".to_owned()],
    };
    formats::error_unless(is_valid, "must be valid format")
}

/// Whether `name` has the form `iqn.YYYY-MM.AUTHORITY:TARGET`.
fn is_iscsi_qualified_name(name: &str) -> bool {
    let parts = name.strip_prefix("iqn.").and_then(|rest| rest.split_once('.'));
    let Some((date, rest)) = parts else { return false };
    let (authority, target) = rest.split_once(':').unwrap_or_default();
    date.bytes().map(|b| if b.is_ascii_digit() { b'0' } else { b }).eq("0000-00".bytes())
        && !authority.is_empty()
        && authority.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.".contains(&b))
        && !target.is_empty()
        && !target.contains(|c: char| c.is_ascii_whitespace() || ",;*&$|".contains(c))
}

/// Validates the length of the iSCSI interface name that a volume with an `initiatorName` gets on its node.
pub(super) fn validate_iscsi_interface_name(
    errors: &mut ErrorList,
    volume: &Value,
    name: &str,
    path: &FieldPath<'_>,
) {
    let source = &volume["iscsi"];
    let is_valid = !has(source, "initiatorName") || name.len() + text(source, "targetPortal").len() < 64;
    let detail = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if \
        iscsi.initiatorName is specified.";
    errors.ensure(path, name, is_valid, detail);
}

fn validate_flex_option(errors: &mut ErrorList, _: &Value, path: &FieldPath<'_>) {
    let key = path.map_key();
    let domain = key.split('/').next().unwrap_or(key).to_lowercase();
    let is_reserved =
        domain.rsplit('.').take(2).eq(["io", "k8s"]) || domain.rsplit('.').take(2).eq(["io", "kubernetes"]);
    errors.ensure(path, key, !is_reserved, "kubernetes.io and k8s.io namespaces are reserved");
}

fn validate_host_port_pairs(list: &str) -> Vec<String> {
    formats::error_unless(list.split(',').all(|pair| pair.contains(':')), HOST_PORT_PAIRS_MESSAGE)
}

fn validate_single_dataset(errors: &mut ErrorList, source: &Value, path: &FieldPath<'_>) {
    let both = has(source, "datasetName") && has(source, "datasetUUID");
    errors.ensure(path, "resource", !both, "datasetName and datasetUUID can not be specified simultaneously");
}

fn validate_disk_uri(errors: &mut ErrorList, disk: &Value, path: &FieldPath<'_>) {
    const MANAGED: &str =
        "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}";
    const BLOB: &str = "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd";
    let (start, form) =
        if disk["kind"] == "Managed" { ("/subscriptions/", MANAGED) } else { ("https://", BLOB) };
    if !text(disk, "diskURI").starts_with(start) {
        errors.add(FieldError::not_supported(path.child("diskURI"), text(disk, "diskURI"), &[form]));
    }
}
