//! What the specification of a pod or a volume refers to.

use kube_api_schema::pointer::{Reach, step};
use serde_json::Value;

/// What a node may have to do with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum What {
    Pod,
    Secret,
    ConfigMap,
    Claim,
    Volume,
    ResourceClaim,
    Account,
    Attachment,
    Slice,
    Certificate,
}

/// Where in a pod's specification names are; `[]` stands for every item of a list.
const OF_POD: &[(What, &str)] = &[
    (What::Account, "serviceAccountName"),
    (What::Secret, "imagePullSecrets[].name"),
    (What::ResourceClaim, "resourceClaims[].resourceClaimName"),
];

/// The same in each of its volumes.
const OF_POD_VOLUME: &[(What, &str)] = &[
    (What::Secret, "secret.secretName"),
    (What::Secret, "projected.sources[].secret.name"),
    (What::Secret, "csi.nodePublishSecretRef.name"),
    (What::Secret, "azureFile.secretName"),
    (What::Secret, "cephfs.secretRef.name"),
    (What::Secret, "cinder.secretRef.name"),
    (What::Secret, "flexVolume.secretRef.name"),
    (What::Secret, "iscsi.secretRef.name"),
    (What::Secret, "rbd.secretRef.name"),
    (What::Secret, "scaleIO.secretRef.name"),
    (What::Secret, "storageos.secretRef.name"),
    (What::ConfigMap, "configMap.name"),
    (What::ConfigMap, "projected.sources[].configMap.name"),
    (What::Claim, "persistentVolumeClaim.claimName"),
];

/// The same in each container.
const OF_CONTAINER: &[(What, &str)] = &[
    (What::Secret, "env[].valueFrom.secretKeyRef.name"),
    (What::Secret, "envFrom[].secretRef.name"),
    (What::ConfigMap, "env[].valueFrom.configMapKeyRef.name"),
    (What::ConfigMap, "envFrom[].configMapRef.name"),
];

/// The lists of a specification, and where names are in their items.
const LISTS: [(&str, &[(What, &str)]); 4] = [
    ("volumes", OF_POD_VOLUME),
    ("initContainers", OF_CONTAINER),
    ("containers", OF_CONTAINER),
    ("ephemeralContainers", OF_CONTAINER),
];

/// The secrets of a volume that its node needs, beside that of an Azure file share.
const OF_VOLUME: [&str; 10] = [
    "csi.nodePublishSecretRef",
    "csi.nodeStageSecretRef",
    "csi.nodeExpandSecretRef",
    "cephfs.secretRef",
    "cinder.secretRef",
    "flexVolume.secretRef",
    "iscsi.secretRef",
    "rbd.secretRef",
    "scaleIO.secretRef",
    "storageos.secretRef",
];

/// Tells everything in its own namespace that a pod's specification names.
pub(crate) fn of_pod<'v>(spec: &'v Value, take: &mut impl FnMut(What, &'v str)) {
    let mut look = |value, places: &[(What, &str)]| {
        places.iter().for_each(|(what, path)| texts(value, path, &mut |name| take(*what, name)));
    };
    look(spec, OF_POD);
    for (list, places) in LISTS {
        spec.field(list).and_then(Value::as_array).into_iter().flatten().for_each(|item| look(item, places));
    }
}

/// Namespaces and names of the secrets that a node needs for a volume; they are in the claim's namespace unless they say otherwise.
pub(super) fn secrets_of_volume(spec: &Value, home: &str) -> Vec<(String, String)> {
    let text =
        |value: &Value, key: &str| value.field(key).and_then(Value::as_str).unwrap_or_default().to_owned();
    let at_home = |namespace: String| if namespace.is_empty() { home.to_owned() } else { namespace };
    let mut secrets = Vec::new();
    for path in OF_VOLUME {
        let reference = path.split('.').try_fold(spec, |value, key| value.field(key));
        secrets.extend(reference.map(|found| (at_home(text(found, "namespace")), text(found, "name"))));
    }
    let share = spec.field("azureFile");
    secrets.extend(share.map(|share| (at_home(text(share, "secretNamespace")), text(share, "secretName"))));
    secrets.retain(|(_, name)| !name.is_empty());
    secrets
}

/// Tells every text at a path that is not empty.
fn texts<'v>(value: &'v Value, path: &str, take: &mut impl FnMut(&'v str)) {
    let (head, rest) = step(path, b'.');
    let key = head.strip_suffix("[]").unwrap_or(head);
    let Some(found) = value.field(key) else { return };
    let items = if key == head {
        std::slice::from_ref(found)
    } else {
        found.as_array().map_or(&[][..], Vec::as_slice)
    };
    for item in items {
        match item.as_str() {
            _ if !rest.is_empty() => texts(item, rest, take),
            Some(text) if !text.is_empty() => take(text),
            _ => {}
        }
    }
}
