//! Table tests of the plan, and restores into a simulated cluster.

mod cluster;
mod faults;
mod plan;
mod shop;
mod volumes;

use kube::api::{ApiResource, GroupVersionKind};
use serde_json::{Value, from_value, json};

use super::source::Source;
use crate::namespace::{NamespaceContents, SavedObject};

/// Returns an object with these fields. Its UID is its name.
fn object(kind: &str, name: &str, mut fields: Value) -> Value {
    fields["apiVersion"] = api_version(kind).into();
    fields["kind"] = kind.into();
    fields["metadata"]["name"] = name.into();
    fields["metadata"]["uid"] = name.into();
    fields
}

/// Gives an object a controller.
fn owned(mut object: Value, kind: &str, name: &str) -> Value {
    let owner =
        json!({"apiVersion": api_version(kind), "kind": kind, "name": name, "uid": name, "controller": true});
    object["metadata"]["ownerReferences"] = json!([owner]);
    object
}

fn api_version(kind: &str) -> &'static str {
    match kind {
        "Deployment" | "ReplicaSet" | "StatefulSet" => "apps/v1",
        "Job" | "CronJob" => "batch/v1",
        "RoleBinding" => "rbac.authorization.k8s.io/v1",
        "Ingress" => "networking.k8s.io/v1",
        "EndpointSlice" => "discovery.k8s.io/v1",
        "Lease" => "coordination.k8s.io/v1",
        "Database" | "Certificate" => "example.com/v1",
        _ => "v1",
    }
}

/// Returns the namespace `shop` with these objects.
fn contents(objects: &[Value]) -> NamespaceContents {
    let namespace = from_value(object("Namespace", "shop", json!({}))).unwrap();
    let mut contents = NamespaceContents { namespace, ..NamespaceContents::default() };

    for object in objects {
        let kind = object["kind"].as_str().unwrap();
        if kind == "PersistentVolume" {
            contents.volumes.push(from_value(object.clone()).unwrap());
            continue;
        }

        let (group, version) = api_version(kind).split_once('/').unwrap_or(("", "v1"));
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        contents.objects.push(SavedObject { resource, object: from_value(object.clone()).unwrap() });
    }
    contents
}

fn source(objects: &[Value]) -> Source {
    Source::new(&contents(objects))
}
