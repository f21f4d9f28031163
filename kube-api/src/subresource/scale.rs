//! `scale`: the number of replicas of anything that has one, as an `autoscaling/v1` Scale.

use serde_json::{Map, Value, json};

use super::{Input, Output, checked};
use crate::apply::Live;
use crate::error::Result;
use crate::field::FieldError;
use crate::kinds::{Kind, Part};
use crate::object::{field_mut, map_mut, meta, text};
use crate::pointer::Reach;
use crate::registry::{Configuration, Form, PatchType, Proposal, Registry, Subject, apply_patch};
use crate::request::WriteOptions;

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

/// The same, unchecked.
pub(crate) fn scaled(kind: &Kind, current: &Value, wanted: &Value) -> Value {
    let mut object = current.clone();
    set(&mut object, &kind.strategy.scale().spec, wanted["spec"]["replicas"].as_i64().unwrap_or(0));
    object
}

/// Writes a number, and what leads to it.
fn set(object: &mut Value, pointer: &str, count: i64) {
    let names = pointer.split('/').skip(1).map(|name| name.replace("~1", "/").replace("~0", "~"));
    let place = names.fold(object, |at, name| map_mut(at).entry(name).or_insert(Value::Null));
    *place = count.into();
}

/// The Scale of an object.
pub(crate) fn scale(kind: &Kind, object: &Value) -> Value {
    let paths = kind.strategy.scale();
    let keep = ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"];
    let metadata: Map<String, Value> = keep
        .iter()
        .filter_map(|key| Some(((*key).to_owned(), object.get("metadata")?.get(key)?.clone())))
        .collect();
    let number = |pointer: &str| object.pointer(pointer).and_then(Value::as_i64).unwrap_or(0);
    json!({
        "kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": metadata,
        "spec": {"replicas": number(&paths.spec)},
        "status": {"replicas": number(&paths.status), "selector": match paths.selector.as_deref() {
            None => selector(object),
            Some("") => String::new(),
            Some(pointer) => text(object, pointer).to_owned(),
        }},
    })
}

/// The selector as text, from its map or object form.
fn selector(object: &Value) -> String {
    let Some(selector) = object.at("/spec/selector") else { return String::new() };
    let labels = selector.get("matchLabels").filter(|l| l.is_object());
    let whole = if labels.is_some() || selector.get("matchExpressions").is_some() {
        crate::selector::LabelSelector::from_object(selector).ok().map(|s| s.to_string())
    } else {
        let plain = selector.as_object().into_iter().flatten();
        Some(
            plain
                .map(|(k, v)| format!("{k}={}", v.as_str().unwrap_or_default()))
                .collect::<Vec<_>>()
                .join(","),
        )
    };
    whole.unwrap_or_default()
}
