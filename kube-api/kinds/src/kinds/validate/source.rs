//! Where volumes come from: what each source needs, in a pod and in a persistent volume.

use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{
    Called, Forbidden, Format, Invalid, Known, Like, Named, Required, Text, When, With, Within,
};
use super::{Check, Checks, Errors, Line, Path, claim, formats, has, is_true, names, storage, text, volume};

const NEEDED: Check = Required("");

/// A source, its lines, and those that it has besides in a pod and in a persistent volume.
type Source = (&'static str, &'static [Line], [&'static [Line]; 2]);
const ALIKE: [&[Line]; 2] = [&[], &[]];
const WITH_SECRET: [&[Line]; 2] = [&[("secretRef.name", NEEDED)], &[("secretRef.name|namespace", NEEDED)]];

/// In the order in which upstream looks at them.
#[rustfmt::skip]
const SOURCES: &[Source] = &[
    ("emptyDir", &[("sizeLimit", When(is_negative, &[("", NO_SIZE)]))], ALIKE),
    ("hostPath", &[("path", Named(formats::no_backsteps)), ("type", Known(HOST_PATH_TYPES))], ALIKE),
    ("gitRepo", &[("repository", NEEDED), ("directory", Format(formats::descending))], ALIKE),
    ("gcePersistentDisk", &[("", Called("persistentDisk", &Like(&[("pdName", NEEDED), PARTITION])))], ALIKE),
    ("awsElasticBlockStore", &[("volumeID", NEEDED), PARTITION], ALIKE),
    ("secret", &[("secretName", NEEDED), MODE, ("items[]", With(volume::key_to_path))], ALIKE),
    ("nfs", &[("server|path", NEEDED), ("path", Text(absolute))], ALIKE),
    ("iscsi", ISCSI, [&[], &[("secretRef.name", NEEDED)]]),
    ("glusterfs", &[("endpoints|path", NEEDED), ("endpointsNamespace", Text(names::dns1123_label))], ALIKE),
    ("flocker", FLOCKER, ALIKE),
    ("persistentVolumeClaim", &[("claimName", NEEDED)], ALIKE),
    ("rbd", &[("monitors|image", NEEDED)], ALIKE),
    ("cinder", &[("volumeID", NEEDED)], WITH_SECRET),
    ("cephfs", &[("monitors", NEEDED)], ALIKE),
    ("quobyte", &[("registry", Required(PAIRS)), ("registry", Format(pairs)), ("volume", NEEDED)], ALIKE),
    ("downwardAPI", &[MODE, ("", With(volume::downward))], ALIKE),
    ("fc", FIBRE, ALIKE),
    ("flexVolume", &[("driver", NEEDED)], ALIKE),
    ("configMap", &[("name", NEEDED), MODE, ("items[]", With(volume::key_to_path))], ALIKE),
    ("azureFile", &[("secretName|shareName", NEEDED)], ALIKE),
    ("vsphereVolume", &[("volumePath", NEEDED)], ALIKE),
    ("photonPersistentDisk", &[("pdID", NEEDED)], ALIKE),
    ("portworxVolume", &[("volumeID", NEEDED)], ALIKE),
    ("azureDisk", AZURE_DISK, ALIKE),
    ("storageos", STORAGE_OS, WITH_SECRET),
    ("projected", &[MODE, ("", With(volume::projected))], ALIKE),
    ("scaleIO", &[("gateway|system|volumeName", NEEDED)], ALIKE),
    ("local", &[("path", Named(formats::no_backsteps))], ALIKE),
    ("csi", &[("driver", storage::DRIVER_NAME)], [&[("nodePublishSecretRef.name", SECRET_NAME)], PERSISTENT_CSI]),
    ("ephemeral", &[("volumeClaimTemplate", NEEDED), ("volumeClaimTemplate", With(claim::template))], ALIKE),
    ("image", &[("pullPolicy", Known(&["Always", "IfNotPresent", "Never"]))], ALIKE),
];

const MODE: Line = ("defaultMode", With(volume::mode));
const NO_SIZE: Check = Forbidden("SizeLimit field must be a valid resource quantity");
const PARTITION: Line = ("partition", Within(1, 255));
const PAIRS: &str = "must be a host:port pair or multiple pairs separated by commas";
const SECRET_NAME: Check = Named(names::dns1123_subdomain);
const SECRET: Check = Like(&[("name", SECRET_NAME), ("namespace", Named(names::dns1123_label))]);

const PERSISTENT_CSI: &[Line] = &[
    ("volumeHandle", NEEDED),
    ("controllerPublishSecretRef|controllerExpandSecretRef|nodePublishSecretRef|nodeExpandSecretRef", SECRET),
];
const ISCSI: &[Line] = &[
    ("targetPortal", NEEDED),
    ("iqn", Named(initiator)),
    ("lun", Within(0, 255)),
    (
        "",
        When(
            |it| is_true(it, "chapAuthDiscovery") || is_true(it, "chapAuthSession"),
            &[("secretRef", NEEDED)],
        ),
    ),
    ("initiatorName", Called("initiatorname", &Text(initiator))),
];
const FLOCKER: &[Line] = &[
    ("", Required("one of datasetName and datasetUUID is required")),
    ("", With(one_dataset)),
    ("datasetName", Format(|name| formats::complaint(!name.contains('/'), "must not contain '/'"))),
];
const FIBRE: &[Line] = &[
    ("", When(|it| !has(it, "wwids"), &[("targetWWNs", NO_TARGET)])),
    ("", When(|it| has(it, "wwids"), &[("targetWWNs", TWO_TARGETS)])),
    ("", When(|it| has(it, "targetWWNs"), &[("lun", NO_LUN), ("lun", Within(0, 255))])),
];
const NO_TARGET: Check = Required("must specify either targetWWNs or wwids, but not both");
const TWO_TARGETS: Check = Invalid("targetWWNs and wwids can not be specified simultaneously");
const NO_LUN: Check = Required("lun is required if targetWWNs is specified");
const AZURE_DISK: &[Line] = &[
    ("diskName|diskURI", NEEDED),
    ("cachingMode", Known(&["None", "ReadOnly", "ReadWrite"])),
    ("kind", Known(&["Dedicated", "Managed", "Shared"])),
    ("", With(disk_address)),
];
const STORAGE_OS: &[Line] =
    &[("volumeName", Named(names::dns1123_label)), ("volumeNamespace", Format(names::dns1123_label))];

const HOST_PATH_TYPES: &[&str] =
    &["", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"];

fn absolute(path: &str) -> Vec<String> {
    formats::complaint(path.starts_with('/'), "must be an absolute path")
}

/// The source of a pod's volume. `only`: the one field that can be it.
pub(super) fn of_pod(errors: &mut Errors, volume: &Value, path: &Path<'_>, only: Option<&str>) {
    static TABLE: LazyLock<Vec<(&str, Checks)>> = LazyLock::new(|| table(0));
    one(errors, volume, path, TABLE.iter().filter(|(name, _)| only.is_none_or(|only| only == *name)));
}

/// The source of a persistent volume.
pub(super) fn persistent(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    static TABLE: LazyLock<Vec<(&str, Checks)>> = LazyLock::new(|| table(1));
    one(errors, spec, path, TABLE.iter());
}

fn table(column: usize) -> Vec<(&'static str, Checks)> {
    SOURCES.iter().map(|(name, lines, own)| (*name, Checks::new(&[*lines, own[column]].concat()))).collect()
}

fn one(
    errors: &mut Errors,
    holder: &Value,
    path: &Path<'_>,
    known: impl Iterator<Item = &'static (&'static str, Checks)>,
) {
    let mut given = known.filter(|(name, _)| has(holder, name));
    match given.next() {
        Some((name, checks)) => checks.apply(errors, &holder[*name], &path.to(name)),
        None => errors.add(FieldError::required(path, "must specify a volume type")),
    }
    for (name, _) in given {
        errors.add(FieldError::forbidden(path.to(name), "may not specify more than 1 volume type"));
    }
}

fn is_negative(amount: &Value) -> bool {
    amount.as_str().is_some_and(|amount| amount.starts_with('-'))
}

fn initiator(name: &str) -> Vec<String> {
    formats::complaint(
        matches!(name.get(..3), Some("iqn" | "eui" | "naa")),
        "must be valid format starting with iqn, eui, or naa",
    )
}

fn pairs(list: &str) -> Vec<String> {
    formats::complaint(list.split(',').all(|pair| pair.contains(':')), PAIRS)
}

fn one_dataset(errors: &mut Errors, source: &Value, path: &Path<'_>) {
    let both = has(source, "datasetName") && has(source, "datasetUUID");
    errors.must(path, "resource", !both, "datasetName and datasetUUID can not be specified simultaneously");
}

fn disk_address(errors: &mut Errors, disk: &Value, path: &Path<'_>) {
    const MANAGED: &str =
        "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}";
    const BLOB: &str = "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd";
    let (start, form) =
        if disk["kind"] == "Managed" { ("/subscriptions/", MANAGED) } else { ("https://", BLOB) };
    if !text(disk, "diskURI").starts_with(start) {
        errors.add(FieldError::not_supported(path.to("diskURI"), text(disk, "diskURI"), &[form]));
    }
}
