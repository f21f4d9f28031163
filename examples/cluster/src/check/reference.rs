//! The objects that another one refers to, and the stand-ins for those that are missing.
//!
//! Manifests often rely on a namespace, a ServiceAccount or a class that their cluster has already. Without a stand-in,
//! admission would reject them for that, and their real errors would stay hidden.

use serde_json::{Value, json};

use super::object::{self, at, join};

/// A reference to a namespace, a ServiceAccount or a class.
#[derive(Debug)]
pub(super) struct Reference {
    /// The path of the field that holds the name.
    pub(super) field: String,
    /// The plainest object that satisfies the reference.
    pub(super) stand_in: Value,
}

impl Reference {
    /// Returns whether a controller creates the object in every cluster, so that it is no assumption.
    pub(super) fn is_always_present(&self) -> bool {
        object::kind(&self.stand_in) == "ServiceAccount" && object::name(&self.stand_in) == "default"
    }
}

/// Returns the references of an object in `namespace`. The namespace comes first, since a ServiceAccount needs it.
pub(super) fn references(object: &Value, namespace: &str) -> Vec<Reference> {
    let stand_in = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    let mut references = vec![Reference { field: "metadata.namespace".to_owned(), stand_in }];

    if let Some(path) = object::pod_spec_path(object) {
        let spec = at(object, path);
        references.push(service_account(spec, path, namespace));
        if let Some(class) = priority_class(spec, path) {
            references.push(class);
        }
        if let Some(class) = runtime_class(spec, path) {
            references.push(class);
        }
    }

    let spec = &object["spec"];
    match object::group_kind(object) {
        ("", "PersistentVolumeClaim") if let Some(class) = storage_class(spec, "spec") => {
            references.push(class)
        }
        ("networking.k8s.io", "Ingress") if let Some(class) = ingress_class(spec) => references.push(class),
        ("apps", "StatefulSet") => {
            for (index, claim) in object::items(&spec["volumeClaimTemplates"]).iter().enumerate() {
                let path = format!("spec.volumeClaimTemplates[{index}].spec");
                if let Some(class) = storage_class(&claim["spec"], &path) {
                    references.push(class);
                }
            }
        }
        _ => {}
    }
    references
}

fn service_account(pod_spec: &Value, path: &str, namespace: &str) -> Reference {
    // `serviceAccount` is the deprecated alias of `serviceAccountName`.
    let (field, name) = if let Some(name) = name_in(pod_spec, "serviceAccountName") {
        (join(path, "serviceAccountName"), name)
    } else if let Some(name) = name_in(pod_spec, "serviceAccount") {
        (join(path, "serviceAccount"), name)
    } else {
        (path.to_owned(), "default")
    };

    let stand_in = json!({
        "apiVersion": "v1",
        "kind": "ServiceAccount",
        "metadata": {"namespace": namespace, "name": name},
    });
    Reference { field, stand_in }
}

fn priority_class(pod_spec: &Value, path: &str) -> Option<Reference> {
    let name = name_in(pod_spec, "priorityClassName")?;

    // An exported pod has the values of its class, and admission requires that they match.
    let stand_in = json!({
        "apiVersion": "scheduling.k8s.io/v1",
        "kind": "PriorityClass",
        "metadata": {"name": name},
        "value": pod_spec["priority"],
        "preemptionPolicy": pod_spec["preemptionPolicy"],
    });
    Some(Reference { field: join(path, "priorityClassName"), stand_in })
}

fn runtime_class(pod_spec: &Value, path: &str) -> Option<Reference> {
    let name = name_in(pod_spec, "runtimeClassName")?;

    // The overhead of an exported pod must match that of its class too.
    let overhead = pod_spec.get("overhead").map(|overhead| json!({"podFixed": overhead}));
    let stand_in = json!({
        "apiVersion": "node.k8s.io/v1",
        "kind": "RuntimeClass",
        "metadata": {"name": name},
        "handler": "assumed",
        "overhead": overhead,
    });
    Some(Reference { field: join(path, "runtimeClassName"), stand_in })
}

fn storage_class(claim_spec: &Value, path: &str) -> Option<Reference> {
    let name = name_in(claim_spec, "storageClassName")?;
    let stand_in = json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": name},
        "provisioner": "assumed",
    });
    Some(Reference { field: join(path, "storageClassName"), stand_in })
}

fn ingress_class(ingress_spec: &Value) -> Option<Reference> {
    let name = name_in(ingress_spec, "ingressClassName")?;
    let stand_in = json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "IngressClass",
        "metadata": {"name": name},
        "spec": {"controller": "example.com/assumed"},
    });
    Some(Reference { field: "spec.ingressClassName".to_owned(), stand_in })
}

/// Returns the name in a field of `spec`, unless it is absent or empty.
fn name_in<'s>(spec: &'s Value, field: &str) -> Option<&'s str> {
    spec[field].as_str().filter(|name| !name.is_empty())
}
