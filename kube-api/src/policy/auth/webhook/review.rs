//! Encodes an authorization request as a `SubjectAccessReview`.

use serde_json::{Map, Value, json};

use super::ReviewVersion;
use crate::policy::auth::Request;

/// Builds the `SubjectAccessReview` spec. Empty fields are included, because match conditions may read them.
pub(super) fn review_spec(request: &Request) -> Value {
    let Request { user, info, .. } = request;
    let mut spec = json!({"user": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra});
    if !info.is_resource {
        spec["nonResourceAttributes"] = json!({"path": info.path, "verb": info.verb.as_str()});
        return spec;
    }

    let mut resource = json!({
        "namespace": info.namespace,
        "verb": info.verb.as_str(),
        "group": info.group,
        "version": info.version,
        "resource": info.resource,
        "subresource": info.subresource,
        "name": info.name,
    });

    let mut requirements = Vec::new();
    for requirement in &request.fields.requirements {
        let operator = if requirement.equal { "In" } else { "NotIn" };
        requirements
            .push(json!({"key": requirement.field, "operator": operator, "values": [requirement.value]}));
    }
    if !requirements.is_empty() {
        resource["fieldSelector"] = json!({"requirements": requirements});
    }
    spec["resourceAttributes"] = resource;
    spec
}

/// Builds the `SubjectAccessReview` to send, omitting empty fields.
pub(super) fn build_review(spec: &Value, version: ReviewVersion) -> Value {
    let mut spec = without_empty_fields(spec);

    // `v1beta1` calls the `groups` field `group`, which is its only difference from `v1`.
    if version == ReviewVersion::V1beta1
        && let Some(fields) = spec.as_object_mut()
        && let Some(groups) = fields.remove("groups")
    {
        fields.insert("group".to_owned(), groups);
    }

    json!({
        "apiVersion": format!("authorization.k8s.io/{}", version.name()),
        "kind": "SubjectAccessReview",
        "metadata": {},
        "spec": spec,
        "status": {"allowed": false},
    })
}

fn without_empty_fields(value: &Value) -> Value {
    let Value::Object(fields) = value else { return value.clone() };
    let kept: Map<String, Value> = fields
        .iter()
        .filter(|(_, value)| !is_empty(value))
        .map(|(name, value)| (name.clone(), without_empty_fields(value)))
        .collect();
    Value::Object(kept)
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube_api_http::user::User;
    use kube_api_values::selector::FieldSelector;

    #[test]
    fn authorization_request_encodes_as_subject_access_review() {
        let ann = User { uid: "1".to_owned(), ..User::new("ann", ["g"]) };
        let mut request = Request::of_resource(&ann, "list", ["", "pods", ""], "n", "");
        request.fields = FieldSelector::parse("spec.nodeName=a").unwrap();
        let pods_spec = review_spec(&request);
        assert_eq!(pods_spec["resourceAttributes"]["name"], "");
        let selector = json!({"requirements": [{"key": "spec.nodeName", "operator": "In", "values": ["a"]}]});
        let attributes =
            json!({"namespace": "n", "verb": "list", "resource": "pods", "fieldSelector": selector});
        let expected = json!({
            "user": "ann", "uid": "1", "groups": ["g", "system:authenticated"], "resourceAttributes": attributes,
        });
        assert_eq!(build_review(&pods_spec, ReviewVersion::V1)["spec"], expected);
        let old =
            build_review(&review_spec(&Request::of_path(&ann, "get", "/healthz")), ReviewVersion::V1beta1);
        assert_eq!(old["apiVersion"], "authorization.k8s.io/v1beta1");
        assert_eq!(old["spec"]["group"], json!(["g", "system:authenticated"]));
        assert_eq!(old["spec"]["nonResourceAttributes"], json!({"path": "/healthz", "verb": "get"}));
    }
}
