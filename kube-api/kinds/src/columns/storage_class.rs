//! The name cell of a StorageClass, which marks a default class.

use kube_api_schema::object::text;
use serde_json::Value;

pub(crate) const MARK: &str = " (default)";
const ANNOTATIONS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

pub(crate) fn is_default(class: &Value) -> bool {
    ANNOTATIONS.iter().any(|key| class["metadata"]["annotations"][*key] == "true")
}

pub(super) fn name(class: &Value) -> Value {
    let name = text(class, "/metadata/name");
    if is_default(class) { format!("{name}{MARK}").into() } else { name.into() }
}
