//! `scale`: the number of replicas of anything that has one, as an `autoscaling/v1` Scale.

use kube_api_kinds::apply::Live;
use kube_api_kinds::kinds::Part;
use kube_api_kinds::kinds::scale::{scale, scaled, set};
use kube_api_schema::error::Result;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{field_mut, meta};
use kube_api_schema::pointer::Reach;
use kube_api_storage::request::WriteOptions;
use serde_json::{Value, json};

use super::{Input, Output, checked};
use crate::registry::{Configuration, Form, PatchType, Proposal, Registry, Subject, apply_patch};

pub(super) async fn handle(
    registry: &Registry,
    subject: &Subject,
    form: &Form<'_>,
    input: Input,
    options: &WriteOptions,
) -> Result<Output> {
    let answer = |object: &Value, warnings| {
        let mut value = scale(&subject.kind, object);
        form.schema.mend(&mut value);
        Output { value, created: false, warnings }
    };
    if let Input::Nothing = input {
        let current = registry.get(subject).await?.value(&subject.kind)?;
        return Ok(answer(&current, Vec::new()));
    }
    let mut warnings = Vec::new();
    let make = |live: &Live| -> Result<Proposal> {
        let current = &live.object;
        let wanted = match &input {
            Input::Patch(PatchType::Apply, body) => {
                let config = Configuration::read(form, body, options)?;
                warnings = config.warnings;
                return applied(registry, subject, form, live, &config.value, options);
            }
            Input::Nothing => scale(&subject.kind, current).into(),
            Input::Object(body) => body.clone().into(),
            Input::Patch(patch_type, patch) => {
                apply_patch(form, &subject.name, &scale(&subject.kind, current), *patch_type, patch)?
            }
        };
        let (wanted, found) = checked(subject, form, wanted, options)?;
        warnings = found;
        replicas(subject, form, current, &wanted).map(Into::into)
    };
    let written = registry.change(subject, Part::Whole, options, make).await?;
    warnings.extend_from_slice(&written.warnings);
    Ok(answer(&written.object(), warnings))
}

/// The object after somebody applied a Scale, who owns the number of replicas then.
fn applied(
    registry: &Registry,
    subject: &Subject,
    form: &Form<'_>,
    live: &Live,
    scale: &Value,
    options: &WriteOptions,
) -> Result<Proposal> {
    // It is checked as any other, though only what it says is applied.
    replicas(subject, form, &live.object, scale)?;
    let mut config = json!({"metadata": {"name": subject.name, "namespace": subject.namespace}});
    if let Some(count) = scale.at("/spec/replicas").and_then(Value::as_i64) {
        set(&mut config, &subject.kind.strategy.scale().spec, count);
    }
    registry.applied(subject, Part::Whole, Some(live), &config, options)
}

/// The object with the replicas that the Scale wants.
fn replicas(subject: &Subject, form: &Form<'_>, current: &Value, wanted: &Value) -> Result<Value> {
    let count = wanted.at("/spec/replicas").and_then(Value::as_i64).unwrap_or(0);
    if count < 0 {
        let error = FieldError::invalid("spec.replicas", count, "must be greater than or equal to 0");
        form.invalid(&subject.name, vec![error])?;
    }
    let mut object = scaled(&subject.kind, current, wanted);
    let metadata = field_mut(&mut object, "metadata");
    for key in ["resourceVersion", "uid"] {
        let given = meta(wanted, key);
        if !given.is_empty() {
            metadata.insert(key.to_owned(), given.into());
        }
    }
    Ok(object)
}
