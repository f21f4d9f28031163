//! Jobs.

use std::sync::LazyLock;

use kube_api_schema::Level::V1_36;
use kube_api_schema::field::FieldError;
use kube_api_schema::selector::LabelSelector;
use serde_json::{Value, json};

use super::check::Check::{Before, Immutable, Known, MaxBytes, NotNegative, Since, Update, When, With};
use super::network::domain_prefixed;
use super::{
    Checks, Errors, Line, Path, Reach, SPEC, failure, has, indexes, is_new, is_true, items, names, number,
    pod, selector_of_template, text,
};

pub(super) const JOB: &[Line] = &[
    ("", When(|job| !is_true(&job["spec"], "manualSelector"), &[("", With(generated))])),
    ("spec", With(job_spec)),
    ("", With(selected)),
    ("", With(host_names)),
    ("spec", Update(completions)),
    ("spec.selector", Immutable),
    ("", Before(V1_36, &[("", Update(same_pods))])),
    ("", Since(V1_36, &[("", Update(same_pods_unless_suspended))])),
    ("spec.completionMode|podFailurePolicy|backoffLimitPerIndex|managedBy|successPolicy", Immutable),
];

/// What a job's pods look like is decided once. Until it starts, it may still be said where they run.
fn same_pods(new: &Value, old: &Value) -> Vec<FieldError> {
    same_but(new, old, is_true(&old["spec"], "suspend") && !has(&old["status"], "startTime"), directives)
}

/// Whenever a suspended job has no pods, it may be said where they run and with which resources.
fn same_pods_unless_suspended(new: &Value, old: &Value) -> Vec<FieldError> {
    let status = &old["status"];
    let is_seen =
        items(status, "conditions").iter().any(|it| it["type"] == "Suspended" && it["status"] == "True");
    let is_idle = number(status, "active").unwrap_or(0) == 0 && (is_seen || !has(status, "startTime"));
    same_but(new, old, is_true(&old["spec"], "suspend") && is_idle, |template| {
        directives(template);
        for list in ["/spec/containers", "/spec/initContainers"] {
            for container in template.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
                if let Some(Value::Object(resources)) = container.get_mut("resources") {
                    resources.retain(|key, _| key == "claims");
                }
            }
        }
    })
}

/// While a job `waits`, what `strip` takes out of its template may change.
fn same_but(new: &Value, old: &Value, waits: bool, strip: fn(&mut Value)) -> Vec<FieldError> {
    let (now, then) = (&new["spec"]["template"], &old["spec"]["template"]);
    let rest = |template: &Value| {
        let mut template = template.clone();
        strip(&mut template);
        template
    };
    if now == then || (waits && rest(now) == rest(then)) {
        return Vec::new();
    }
    vec![FieldError::invalid("spec.template", now.clone(), "field is immutable")]
}

/// Only a job whose numbered pods all run at once grows and shrinks.
fn completions(now: &Value, then: &Value) -> Vec<FieldError> {
    let (mut errors, path, count) = (Errors::default(), &SPEC.to("completions"), &now["completions"]);
    if now["completionMode"] == "Indexed" {
        let may = count.is_null() || *count == then["completions"] || *count == now["parallelism"];
        errors.must(path, count, may, "can only be modified in tandem with spec.parallelism");
    } else {
        errors.immutable(count, &then["completions"], path);
    }
    errors.0
}

/// Takes out what says where pods run.
fn directives(template: &mut Value) {
    if let Some(Value::Object(metadata)) = template.get_mut("metadata") {
        metadata.retain(|key, _| !matches!(key.as_str(), "labels" | "annotations"));
    }
    let Some(Value::Object(spec)) = template.get_mut("spec") else { return };
    spec.retain(|key, _| !matches!(key.as_str(), "nodeSelector" | "tolerations" | "schedulingGates"));
    if let Some(Value::Object(affinity)) = spec.get_mut("affinity") {
        affinity.remove("nodeAffinity");
        if affinity.is_empty() {
            spec.remove("affinity");
        }
    }
}

static NUMBERS: LazyLock<Checks> = LazyLock::new(|| {
    Checks::new(&[
        ("parallelism|completions|activeDeadlineSeconds|backoffLimit|ttlSecondsAfterFinished", NotNegative),
        ("backoffLimitPerIndex|maxFailedIndexes", NotNegative),
        ("managedBy", With(domain_prefixed)),
        ("managedBy", MaxBytes(63)),
        ("completionMode", Known(&["NonIndexed", "Indexed"])),
        ("", With(indexes::indexes)),
        ("", With(failure::policies)),
        ("", With(replacement)),
    ])
});

/// Until it is prepared, a job has no selector unless it brings one.
fn selected(errors: &mut Errors, job: &Value, _: &Path<'_>) {
    let spec = &job["spec"];
    if has(spec, "selector") || is_true(spec, "manualSelector") || !is_new(job) {
        selector_of_template(errors, spec, "job");
    }
}

/// A job selects by its own name and uid. A copy of another job would take that one's pods.
fn generated(errors: &mut Errors, job: &Value, path: &Path<'_>) {
    let (spec, path) = (&job["spec"], path.to("spec.template.metadata.labels"));
    let Some(selector) = spec.get("selector").filter(|_| has(&job["metadata"], "uid")) else { return };
    let own = LABELS.map(|(key, field)| (key, text(&job["metadata"], field)));
    for (key, due) in own {
        match spec["template"]["metadata"]["labels"][key].as_str() {
            None => errors.add(FieldError::required(path.key(key), format!("must be '{due}'"))),
            Some(other) if other != due => errors.must(
                &path.key(key),
                &spec["template"]["metadata"]["labels"],
                false,
                &format!("must be '{due}'"),
            ),
            Some(_) => {}
        }
    }
    let is_foreign =
        LabelSelector::from_object(selector).is_ok_and(|it| !it.matches_object(&Value::from_iter(own)));
    errors.must(&SPEC.to("selector"), selector, !is_foreign, "`selector` not auto-generated");
}

/// The labels of a job's pods, and the metadata of the job that they repeat.
const LABELS: [(&str, &str); 4] = [
    ("controller-uid", "uid"),
    ("job-name", "name"),
    ("batch.kubernetes.io/controller-uid", "uid"),
    ("batch.kubernetes.io/job-name", "name"),
];

/// Numbered pods are called after the job and their number, and so are their hosts.
fn host_names(errors: &mut Errors, object: &Value, _: &Path<'_>) {
    let spec = &object["spec"];
    let name = object.at("/metadata/name").and_then(Value::as_str).unwrap_or_default();
    let last = number(spec, "completions").filter(|n| *n > 0 && text(spec, "completionMode") == "Indexed");
    let Some(host) = last.map(|completions| format!("{name}-{}", completions - 1)) else { return };
    if !name.is_empty() && !names::dns1123_label(&host).is_empty() {
        let detail = format!("will not able to create pod with invalid DNS label: {host}");
        errors.add(FieldError::invalid("metadata.name", name, detail));
    }
}

pub(super) fn job_spec(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let nothing = json!({});
    NUMBERS.apply(errors, if spec.is_null() { &nothing } else { spec }, path);
    let template = path.to("template");
    let Some(value) = spec.get("template") else {
        errors.add(FieldError::required(template.to("spec.containers"), ""));
        return;
    };
    pod::template(errors, value, &template, &[]);
    let policy = value.at("/spec/restartPolicy").and_then(Value::as_str).unwrap_or_default();
    let path = template.to("spec.restartPolicy");
    match policy {
        "Always" | "" => errors.add(FieldError::required(path, "valid values: \"OnFailure\", \"Never\"")),
        "OnFailure" if spec.get("podFailurePolicy").is_some() => {
            let detail = "only \"Never\" is supported when podFailurePolicy is specified";
            errors.add(FieldError::invalid(path, policy, detail));
        }
        "OnFailure" | "Never" => {}
        other => errors.add(FieldError::not_supported(path, other, &["OnFailure", "Never"])),
    }
}

/// When a pod is replaced; a policy for failures needs to see them first.
fn replacement(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let known: &[&str] =
        if spec.get("podFailurePolicy").is_some() { &["Failed"] } else { &["Failed", "TerminatingOrFailed"] };
    errors.one_of_if_given(spec, path, "podReplacementPolicy", known);
}
