//! Finds the objects that a pod spec or a PersistentVolume spec references.

use kube_api_schema::object::text;
use kube_api_schema::pointer::{JsonLookupExt, split_first_segment};
use serde_json::Value;

/// The type of an object in the node authorizer's graph.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum VertexType {
    Pod,
    Secret,
    ConfigMap,
    Pvc,
    Pv,
    ResourceClaim,
    ServiceAccount,
    VolumeAttachment,
    ResourceSlice,
    PodCertificateRequest,
}

/// The paths to object references in a pod spec. `[]` stands for every item of a list.
const POD_REFERENCES: &[(VertexType, &str)] = &[
    (VertexType::ServiceAccount, "serviceAccountName"),
    (VertexType::Secret, "imagePullSecrets[].name"),
    (VertexType::ResourceClaim, "resourceClaims[].resourceClaimName"),
];

/// The paths to object references in each of a pod's volumes.
const POD_VOLUME_REFERENCES: &[(VertexType, &str)] = &[
    (VertexType::Secret, "secret.secretName"),
    (VertexType::Secret, "projected.sources[].secret.name"),
    (VertexType::Secret, "csi.nodePublishSecretRef.name"),
    (VertexType::Secret, "azureFile.secretName"),
    (VertexType::Secret, "cephfs.secretRef.name"),
    (VertexType::Secret, "cinder.secretRef.name"),
    (VertexType::Secret, "flexVolume.secretRef.name"),
    (VertexType::Secret, "iscsi.secretRef.name"),
    (VertexType::Secret, "rbd.secretRef.name"),
    (VertexType::Secret, "scaleIO.secretRef.name"),
    (VertexType::Secret, "storageos.secretRef.name"),
    (VertexType::ConfigMap, "configMap.name"),
    (VertexType::ConfigMap, "projected.sources[].configMap.name"),
    (VertexType::Pvc, "persistentVolumeClaim.claimName"),
];

/// The paths to object references in each container.
const CONTAINER_REFERENCES: &[(VertexType, &str)] = &[
    (VertexType::Secret, "env[].valueFrom.secretKeyRef.name"),
    (VertexType::Secret, "envFrom[].secretRef.name"),
    (VertexType::ConfigMap, "env[].valueFrom.configMapKeyRef.name"),
    (VertexType::ConfigMap, "envFrom[].configMapRef.name"),
];

/// The list fields of a pod spec, each with the reference paths within its items.
const LIST_REFERENCES: [(&str, &[(VertexType, &str)]); 4] = [
    ("volumes", POD_VOLUME_REFERENCES),
    ("initContainers", CONTAINER_REFERENCES),
    ("containers", CONTAINER_REFERENCES),
    ("ephemeralContainers", CONTAINER_REFERENCES),
];

/// The paths to the Secrets that a node needs to mount a PersistentVolume. Azure File is handled separately.
const PV_SECRET_REFERENCES: [&str; 10] = [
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

/// Calls `visit` for every object in the pod's namespace that a pod spec references.
pub(crate) fn visit_pod_references<'v>(spec: &'v Value, visit: &mut impl FnMut(VertexType, &'v str)) {
    visit_paths(spec, POD_REFERENCES, visit);
    for (list, paths) in LIST_REFERENCES {
        let Some(Value::Array(items)) = spec.field(list) else { continue };
        for item in items {
            visit_paths(item, paths, visit);
        }
    }
}

fn visit_paths<'v>(
    value: &'v Value,
    paths: &[(VertexType, &str)],
    visit: &mut impl FnMut(VertexType, &'v str),
) {
    for (vertex_type, path) in paths {
        visit_strings(value, path, &mut |name| visit(*vertex_type, name));
    }
}

/// Returns the namespace and name of each Secret that a node needs for a PersistentVolume. The namespace
/// defaults to the PVC's.
pub(super) fn pv_secrets<'v>(spec: &'v Value, claim_namespace: &'v str) -> Vec<(&'v str, &'v str)> {
    let mut secrets = Vec::new();
    for path in PV_SECRET_REFERENCES {
        if let Some(reference) = path.split('.').try_fold(spec, |value, key| value.field(key)) {
            secrets.push((text(reference, "/namespace"), text(reference, "/name")));
        }
    }
    if let Some(share) = spec.field("azureFile") {
        secrets.push((text(share, "/secretNamespace"), text(share, "/secretName")));
    }

    secrets.retain(|(_, name)| !name.is_empty());
    for (namespace, _) in &mut secrets {
        if namespace.is_empty() {
            *namespace = claim_namespace;
        }
    }
    secrets
}

/// Calls `visit` for every non-empty string at `path`.
fn visit_strings<'v>(value: &'v Value, path: &str, visit: &mut impl FnMut(&'v str)) {
    let (head, rest) = split_first_segment(path, b'.');
    let key = head.trim_suffix("[]");
    let Some(found) = value.field(key) else { return };
    let items = if key == head {
        std::slice::from_ref(found)
    } else {
        found.as_array().map_or(&[][..], Vec::as_slice)
    };

    for item in items {
        if !rest.is_empty() {
            visit_strings(item, rest, visit);
        } else if let Some(name) = item.as_str()
            && !name.is_empty()
        {
            visit(name);
        }
    }
}
