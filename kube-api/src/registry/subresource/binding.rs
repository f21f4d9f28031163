//! `pods/binding`: a scheduler's decision.

use std::collections::BTreeMap;

use kube_api_kinds::kinds::metadata;
use kube_api_schema::error::Result;
use kube_api_schema::field::FieldError;
use kube_api_schema::names;
use kube_api_schema::object::{meta, text};
use kube_api_schema::pointer::Reach;
use kube_api_storage::request::WriteOptions;
use serde_json::Value;

use super::{Output, done};
use crate::policy::admission::{Operation, Review, Shown};
use crate::registry::{Assignment, Form, Registry, Subject};

pub(super) async fn bind(
    registry: &Registry,
    subject: &Subject,
    form: &Form<'_>,
    mut binding: Value,
    options: &WriteOptions,
) -> Result<Output> {
    let catalog = registry.catalog();
    let kind = catalog.kinds.by_kind("", "v1", "Binding").unwrap_or(&subject.kind);
    let review = Review { kind, ..subject.review(Operation::Create, options.dry_run) };
    registry.admission.admit(&*registry.reader, &review, &mut binding, None, &mut Shown::default()).await?;
    form.invalid(&subject.name, validate(&binding))?;
    registry.admission.check(&*registry.reader, &review, Some(&binding), None, &Shown::default()).await?;
    let assignment = Assignment {
        node: text(&binding, "/target/name").to_owned(),
        uid: meta(&binding, "uid").to_owned(),
        version: meta(&binding, "resourceVersion").to_owned(),
        labels: texts(&binding, "/metadata/labels"),
        annotations: texts(&binding, "/metadata/annotations"),
    };
    registry.assign(subject, &assignment, options).await?;
    Ok(done())
}

fn texts(binding: &Value, pointer: &str) -> BTreeMap<String, String> {
    let map = binding.pointer(pointer).and_then(Value::as_object).into_iter().flatten();
    map.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}

/// What the pod would be refused for later is refused here.
fn validate(binding: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    match text(binding, "/target/kind") {
        "" | "Node" => {}
        other => errors.push(FieldError::not_supported("target.kind", other, &["Node", "<empty>"])),
    }
    match text(binding, "/target/name") {
        "" => errors.push(FieldError::required("target.name", "")),
        node => {
            let complaints = names::dns1123_subdomain(node).into_iter();
            errors.extend(complaints.map(|c| FieldError::invalid("target.name", node, c)));
        }
    }
    errors.extend(metadata::labels(binding.at("/metadata/labels"), "metadata.labels"));
    errors.extend(metadata::annotations(binding.at("/metadata/annotations"), "metadata.annotations"));
    errors
}
