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
use super::error::{DocumentError, ManifestError, ObjectError};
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
) -> Result<WatchedObjects, ManifestError> {
    let mut all: Vec<_> =
        kinds.iter().filter_map(|&resource| ManifestsOfKind::new(level, resource)).collect();
    for file in files {
        add_file(&mut all, &file.text)
            .map_err(|error| ManifestError::Document { path: file.path.clone(), error: Box::new(error) })?;
    }

    check_policy_references(&all)?;

    let mut objects = WatchedObjects::new(kinds);
    for manifests in all {
        for (name, object) in manifests.objects {
            objects.insert(manifests.resource, name.into(), object);
        }
    }
    Ok(objects)
}

/// Checks that each binding names a policy in the same directory, since it may not refer to one in the API.
fn check_policy_references(all: &[ManifestsOfKind]) -> Result<(), ManifestError> {
    let policies = all.iter().find(|manifests| manifests.kind.kind.ends_with("AdmissionPolicy"));
    let bindings = all.iter().find(|manifests| manifests.kind.kind.ends_with("AdmissionPolicyBinding"));

    // The webhook plugins have neither kind.
    let (Some(policies), Some(bindings)) = (policies, bindings) else { return Ok(()) };

    for (name, binding) in &bindings.objects {
        let policy = text(binding, "/spec/policyName");
        if !policies.objects.contains_key(policy) {
            return Err(ManifestError::MissingPolicy { policy: policy.to_owned(), binding: name.clone() });
        }
    }
    Ok(())
}

fn add_file(all: &mut [ManifestsOfKind], text: &str) -> Result<(), DocumentError> {
    for document in Document::all(text)? {
        add_document(all, document.strict()?.decode()?)?;
    }
    Ok(())
}

/// Adds an object, or the items of a list.
fn add_document(all: &mut [ManifestsOfKind], document: Value) -> Result<(), DocumentError> {
    let api_version = text(&document, "/apiVersion").to_owned();
    let kind = text(&document, "/kind").to_owned();

    // The items of a generic list name their own kinds.
    if api_version == "v1" && kind == "List" {
        for item in list_items(&document)? {
            add_document(all, item.clone())?;
        }
        return Ok(());
    }

    let item_kind = kind.strip_suffix("List");
    let object_kind = item_kind.unwrap_or(&kind);
    let found = all
        .iter_mut()
        .find(|manifests| manifests.kind.api_version() == api_version && manifests.kind.kind == object_kind);
    let Some(manifests) = found else { return Err(DocumentError::UnexpectedKind { kind, api_version }) };

    if item_kind.is_none() {
        return manifests.add(document);
    }
    for item in list_items(&document)? {
        manifests.add(item.clone())?;
    }
    Ok(())
}

fn list_items(document: &Value) -> Result<&[Value], DocumentError> {
    match document.get("items") {
        Some(Value::Array(items)) => Ok(items),
        _ => Err(DocumentError::NoItems { kind: text(document, "/kind").to_owned() }),
    }
}

impl ManifestsOfKind {
    /// Returns an empty set, or `None` if Kubernetes at `level` does not serve the resource as `v1`.
    fn new(level: Level, resource: StaticGroupResource) -> Option<Self> {
        let (group, plural) = resource;
        let kind = Arc::clone(Kinds::at(level).find(group, "v1", plural)?);
        Some(Self { resource, kind, objects: BTreeMap::new() })
    }

    /// Defaults, validates and adds an object.
    fn add(&mut self, mut object: Value) -> Result<(), DocumentError> {
        let kind = &self.kind;
        let name = meta(&object, "name").to_owned();
        if let Err(error) = kind.schema.check(&mut object, &[], FieldValidation::Strict) {
            return Err(self.rejection(name, ObjectError::Schema(error)));
        }
        kind.default(&mut object);
        kind.prepare_create(&mut object);

        let mut errors = kind.validate(&object);
        // The expressions are checked as stored ones, because a file that an earlier release accepted must not
        // prevent a start.
        errors.extend(expression_errors(&object, &object));
        errors.extend(manifest_errors(&object));
        if !errors.is_empty() {
            return Err(self.rejection(name, ObjectError::Invalid(errors)));
        }

        if self.objects.contains_key(&name) {
            return Err(self.rejection(name, ObjectError::DuplicateName));
        }
        self.objects.insert(name, object);
        Ok(())
    }

    fn rejection(&self, name: String, error: ObjectError) -> DocumentError {
        DocumentError::Object { kind: self.kind.kind.to_string(), name, error: Box::new(error) }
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
        match (parsed.map(count).map_err(|error| error.to_string()), expected) {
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
