//! Parses and validates admission manifests.

use std::collections::BTreeMap;
use std::sync::Arc;

use kube_api_kinds::kinds::{Kind, Kinds};
use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{list, meta, text};
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_schema::schema::FieldValidation;
use kube_api_values::yaml::Document;
use serde_json::Value;

use super::super::registration::expression_errors;
use super::{ManifestFile, NAME_SUFFIX};
use crate::catalog::view::{StaticGroupResource, WatchedObjects};

/// The objects of one kind, by name.
struct ManifestsOfKind {
    resource: StaticGroupResource,
    kind: Arc<Kind>,
    objects: BTreeMap<String, Value>,
}

/// Returns the defaulted objects in `files`, which must all be valid and of these `kinds`.
pub(super) fn parse(
    level: Level,
    kinds: &'static [StaticGroupResource],
    files: &[ManifestFile],
) -> Result<WatchedObjects, String> {
    let empty = |&resource: &StaticGroupResource| {
        let kind = Arc::clone(Kinds::at(level).find(resource.0, "v1", resource.1)?);
        Some(ManifestsOfKind { resource, kind, objects: BTreeMap::new() })
    };
    let mut all: Vec<_> = kinds.iter().filter_map(empty).collect();
    for file in files {
        add_file(&mut all, &file.text).map_err(|error| format!("{}: {error}", file.path.display()))?;
    }
    if let [policies, bindings] = all.as_slice() {
        let mut bound =
            bindings.objects.iter().map(|(name, binding)| (name, text(binding, "/spec/policyName")));
        if let Some((binding, policy)) = bound.find(|(_, policy)| !policies.objects.contains_key(*policy)) {
            return Err(format!(
                "the policy {policy:?} of the binding {binding:?} is not in the same directory"
            ));
        }
    }
    let mut objects = WatchedObjects::new(kinds);
    for of_kind in all {
        for (name, object) in of_kind.objects {
            objects.insert(of_kind.resource, name.into(), object);
        }
    }
    Ok(objects)
}

fn add_file(all: &mut [ManifestsOfKind], text: &str) -> Result<(), String> {
    for document in Document::all(text).map_err(|error| error.to_string())? {
        let object = document.strict().and_then(|document| document.decode());
        add_document(all, object.map_err(|error| error.to_string())?)?;
    }
    Ok(())
}

/// Adds an object, or the items of a list.
fn add_document(all: &mut [ManifestsOfKind], mut object: Value) -> Result<(), String> {
    let version = text(&object, "/apiVersion").to_owned();
    let kind = text(&object, "/kind").to_owned();
    let item_kind = kind.strip_suffix("List");
    let is_match =
        |of: &ManifestsOfKind| of.kind.api_version() == version && of.kind.kind == item_kind.unwrap_or(&kind);
    let items = |object: &Value| {
        let items = object.get("items").and_then(Value::as_array);
        items.cloned().ok_or_else(|| format!("the {kind} has no items"))
    };
    match all.iter().position(is_match) {
        None if (&*version, &*kind) == ("v1", "List") => {
            items(&object)?.into_iter().try_for_each(|item| add_document(all, item))
        }
        None => Err(format!("this plugin takes no objects of the kind {kind:?} in {version:?}")),
        Some(at) if item_kind.is_some() => items(&object)?.into_iter().try_for_each(|item| all[at].add(item)),
        Some(at) => all[at].add(object.take()),
    }
}

impl ManifestsOfKind {
    fn add(&mut self, mut object: Value) -> Result<(), String> {
        let kind = &self.kind;
        let name = meta(&object, "name").to_owned();
        let invalid = |reason: String| format!("{} {name:?}: {reason}", kind.kind);
        kind.schema
            .check(&mut object, &[], FieldValidation::Strict)
            .map_err(|error| invalid(error.to_string()))?;
        kind.default(&mut object);
        kind.prepare_create(&mut object);
        // A file that an earlier release accepted must not prevent a start.
        let errors =
            [kind.validate(&object), expression_errors(&object, &object), manifest_errors(&object)].concat();
        if !errors.is_empty() {
            return Err(invalid(Vec::from_iter(errors.iter().map(ToString::to_string)).join(", ")));
        }
        match self.objects.insert(name.clone(), object) {
            Some(_) => Err(invalid("the name is used twice".to_owned())),
            None => Ok(()),
        }
    }
}

/// Checks the rules that apply only to manifests. They may not depend on API objects, which clients could change.
fn manifest_errors(object: &Value) -> Vec<FieldError> {
    let name = meta(object, "name");
    let unsupported = "is not supported for static manifests";
    let mut errors = Vec::new();
    if !name.ends_with(NAME_SUFFIX) {
        errors.push(FieldError::invalid("metadata.name", name, format!("must end with {NAME_SUFFIX:?}")));
    }
    for field in ["paramKind", "paramRef"] {
        if object["spec"][field].is_object() {
            errors.push(FieldError::forbidden(format!("spec.{field}"), unsupported));
        }
    }
    for (index, webhook) in list(object, "/webhooks").iter().enumerate() {
        if webhook.at("/clientConfig/service").is_some_and(Value::is_object) {
            errors
                .push(FieldError::forbidden(format!("webhooks[{index}].clientConfig.service"), unsupported));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::super::{policy, webhook};
    use super::*;

    fn object(kind: &str, name: &str, key: &str, value: Value) -> Value {
        json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": name}, key: value})
    }

    #[track_caller]
    fn check(kinds: &'static [StaticGroupResource], documents: &[Value], expected: Result<usize, &str>) {
        let text = Vec::from_iter(documents.iter().map(Value::to_string)).join("\n---\n");
        let parsed = parse(Level::V1_37, kinds, &[ManifestFile { path: "a.yaml".into(), text }]);
        let count =
            |objects: WatchedObjects| kinds.iter().map(|kind| objects.list(kind.0, kind.1).count()).sum();
        match (parsed.map(count), expected) {
            (Err(error), Err(expected)) => assert!(error.contains(expected), "{error}"),
            (found, expected) => assert_eq!(found, expected.map_err(str::to_owned)),
        }
    }

    #[test]
    fn webhook_manifests_are_validated() {
        let kind = "ValidatingWebhookConfiguration";
        let kinds = webhook::VALIDATING;
        let with_client = |name: &str, client: Value| {
            let hook = json!({"name": "a.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"], "clientConfig": client});
            object(kind, name, "webhooks", json!([hook]))
        };
        let valid = |name: &str| with_client(name, json!({"url": "https://hook.example.com"}));
        let a = valid("a.static.k8s.io");
        let b = valid("b.static.k8s.io");
        check(kinds, &[], Ok(0));
        check(kinds, &[a.clone(), json!({"apiVersion": "v1", "kind": "List", "items": [b]})], Ok(2));
        check(kinds, &[object(&format!("{kind}List"), "", "items", json!([a, b]))], Ok(2));
        check(kinds, &[a.clone(), a.clone()], Err("used twice"));
        check(kinds, &[valid("a.example.com")], Err("must end with"));
        check(
            kinds,
            &[with_client("a.static.k8s.io", json!({"url": "http://hook.example.com"}))],
            Err("clientConfig.url"),
        );
        check(
            kinds,
            &[with_client("a.static.k8s.io", json!({"service": {"name": "s", "namespace": "n"}}))],
            Err("not supported"),
        );
        check(kinds, &[object(kind, "a.static.k8s.io", "webhook", json!([]))], Err("unknown field"));
        check(webhook::MUTATING, &[a], Err("takes no objects"));
    }

    #[test]
    fn policy_manifests_are_self_contained() {
        let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"]});
        let policy = |expression: &str| {
            let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": expression}]});
            object("ValidatingAdmissionPolicy", "p.static.k8s.io", "spec", spec)
        };
        let spec = json!({"policyName": "p.static.k8s.io", "validationActions": ["Deny"]});
        let binding = object("ValidatingAdmissionPolicyBinding", "b.static.k8s.io", "spec", spec);
        let mut with_params = policy("true");
        with_params["spec"]["paramKind"] = json!({"apiVersion": "v1", "kind": "ConfigMap"});
        check(policy::VALIDATING, &[binding.clone(), policy("true")], Ok(2));
        check(policy::VALIDATING, &[binding], Err("not in the same directory"));
        check(policy::VALIDATING, &[policy("1 +")], Err("compilation failed"));
        check(policy::VALIDATING, &[with_params], Err("spec.paramKind"));
    }
}
