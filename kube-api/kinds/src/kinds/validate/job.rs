//! Validates Jobs.

use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use kube_api_schema::gates::BehaviorGate::{
    MutablePodResourcesForSuspendedJobs, MutableSchedulingDirectivesForSuspendedJobs,
};
use kube_api_values::selector::LabelSelector;
use serde_json::{Value, json};

use super::check::FieldConstraint::{
    Gated, Immutable, MaxBytes, NotNegative, OneOfIfSet, Update, When, With,
};
use super::ingress::validate_domain_prefixed_path;
use super::{
    CompiledFieldRules, ErrorList, FieldPath, FieldRule, JsonLookupExt, SPEC, WorkloadKind, has, indexed_job,
    is_new, is_true, job_policies, job_status, names, number, pod, text, validate_workload_selector,
};

/// The generated labels of a Job's pods, each with the Job metadata field that provides its value.
const GENERATED_LABELS: [(&str, &str); 4] = [
    ("controller-uid", "uid"),
    ("job-name", "name"),
    ("batch.kubernetes.io/controller-uid", "uid"),
    ("batch.kubernetes.io/job-name", "name"),
];

static JOB_SPEC: LazyLock<CompiledFieldRules> = LazyLock::new(|| {
    CompiledFieldRules::new(&[
        ("parallelism|completions|activeDeadlineSeconds|backoffLimit|ttlSecondsAfterFinished", NotNegative),
        ("backoffLimitPerIndex|maxFailedIndexes", NotNegative),
        ("managedBy", With(validate_domain_prefixed_path)),
        ("managedBy", MaxBytes(63)),
        ("completionMode", OneOfIfSet(&["NonIndexed", "Indexed"])),
        ("", With(indexed_job::validate_indexed_fields)),
        ("", With(job_policies::validate_policies)),
        ("", With(validate_replacement_policy)),
    ])
});

pub(super) const JOB: &[FieldRule] = &[
    ("", When(|job| !is_true(&job["spec"], "manualSelector"), &[("", With(validate_generated_selector))])),
    ("spec", With(validate_job_spec)),
    ("", With(validate_selector)),
    ("", With(validate_pod_hostnames)),
    ("spec", Update(validate_completions_update)),
    ("spec.selector", Immutable),
    (
        "",
        Gated(
            MutablePodResourcesForSuspendedJobs,
            TEMPLATE_WITH_MUTABLE_RESOURCES,
            TEMPLATE_WITH_FIXED_RESOURCES,
        ),
    ),
    ("spec.completionMode|podFailurePolicy|backoffLimitPerIndex|managedBy|successPolicy", Immutable),
];

const TEMPLATE_WITH_MUTABLE_RESOURCES: &[FieldRule] = &[(
    "",
    Gated(
        MutableSchedulingDirectivesForSuspendedJobs,
        &[("", Update(|new, old| validate_template_update(new, old, MutableParts::ALL)))],
        &[("", Update(|new, old| validate_template_update(new, old, MutableParts::RESOURCES)))],
    ),
)];
const TEMPLATE_WITH_FIXED_RESOURCES: &[FieldRule] = &[(
    "",
    Gated(
        MutableSchedulingDirectivesForSuspendedJobs,
        &[("", Update(|new, old| validate_template_update(new, old, MutableParts::DIRECTIVES)))],
        &[("", Update(|new, old| validate_template_update(new, old, MutableParts::NONE)))],
    ),
)];

/// The parts of a Job's pod template that an update may change.
#[derive(Clone, Copy)]
struct MutableParts {
    resources: bool,
    scheduling_directives: bool,
}

impl MutableParts {
    const ALL: Self = Self { resources: true, scheduling_directives: true };
    const RESOURCES: Self = Self { resources: true, scheduling_directives: false };
    const DIRECTIVES: Self = Self { resources: false, scheduling_directives: true };
    const NONE: Self = Self { resources: false, scheduling_directives: false };

    /// Returns a copy of `template` without these parts.
    fn strip(self, template: &Value) -> Value {
        let mut template = template.clone();
        if self.scheduling_directives {
            strip_scheduling_directives(&mut template);
        }
        if self.resources {
            strip_container_resources(&mut template);
        }
        template
    }
}

/// Validates that a Job's pod template is unchanged. A suspended Job without active pods may change the `gated`
/// parts, which the feature gates enable.
fn validate_template_update(new: &Value, old: &Value, gated: MutableParts) -> Vec<FieldError> {
    let new_template = &new["spec"]["template"];
    let old_template = &old["spec"]["template"];
    if new_template == old_template {
        return Vec::new();
    }

    let status = &old["status"];
    let is_suspended = is_true(&old["spec"], "suspend");
    let is_unstarted = is_suspended && !has(status, "startTime");
    let is_idle = is_suspended
        && number(status, "active").unwrap_or(0) == 0
        && (job_status::has_condition(status, "Suspended") || is_unstarted);
    let mutable = MutableParts {
        resources: gated.resources && is_idle,
        // Even without the gate, a Job that has never started may change its scheduling directives.
        scheduling_directives: if gated.scheduling_directives { is_idle } else { is_unstarted },
    };

    if mutable.strip(new_template) == mutable.strip(old_template) {
        return Vec::new();
    }
    vec![FieldError::invalid("spec.template", new_template.clone(), "field is immutable")]
}

/// Removes the mutable requests and limits from a pod template. Resource claims stay immutable.
fn strip_container_resources(template: &mut Value) {
    for list in ["/spec/containers", "/spec/initContainers"] {
        let Some(Value::Array(containers)) = template.pointer_mut(list) else { continue };
        for container in containers {
            if let Some(Value::Object(resources)) = container.get_mut("resources") {
                resources.retain(|key, _| key == "claims");
            }
        }
    }
}

/// Validates a change of `completions`, which only an indexed Job allows, and only to the
/// value of `parallelism`.
fn validate_completions_update(new_spec: &Value, old_spec: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let path = &SPEC.child("completions");
    let count = &new_spec["completions"];
    if new_spec["completionMode"] == "Indexed" {
        let is_allowed =
            count.is_null() || *count == old_spec["completions"] || *count == new_spec["parallelism"];
        errors.ensure(path, count, is_allowed, "can only be modified in tandem with spec.parallelism");
    } else {
        errors.immutable(count, &old_spec["completions"], path);
    }
    errors.0
}

/// Removes the mutable scheduling directives from a pod template.
fn strip_scheduling_directives(template: &mut Value) {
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

/// Validates a Job's selector. A new Job may lack one until the server generates it, unless `manualSelector`
/// is set.
fn validate_selector(errors: &mut ErrorList, job: &Value, _: &FieldPath<'_>) {
    let spec = &job["spec"];
    if has(spec, "selector") || is_true(spec, "manualSelector") || !is_new(job) {
        validate_workload_selector(errors, spec, WorkloadKind::Job);
    }
}

/// Validates that a Job's generated selector and labels use its own name and UID. A copy of another Job would
/// otherwise adopt that Job's pods.
fn validate_generated_selector(errors: &mut ErrorList, job: &Value, path: &FieldPath<'_>) {
    let metadata = &job["metadata"];
    if !has(metadata, "uid") {
        return;
    }
    let Some(selector) = job["spec"].get("selector") else { return };

    let labels = &job["spec"]["template"]["metadata"]["labels"];
    let labels_path = path.child("spec.template.metadata.labels");
    let generated = GENERATED_LABELS.map(|(key, field)| (key, text(metadata, field)));
    for (key, expected) in generated {
        let path = &labels_path.key(key);
        match labels[key].as_str() {
            Some(value) if value == expected => {}
            Some(_) => errors.invalid(path, labels, &format!("must be '{expected}'")),
            None => errors.add(FieldError::required(path, format!("must be '{expected}'"))),
        }
    }

    // `validate_selector` reports a selector that does not parse.
    let generated: Value = generated.into_iter().collect();
    if LabelSelector::from_object(selector).is_ok_and(|parsed| !parsed.matches_object(&generated)) {
        errors.invalid(&SPEC.child("selector"), selector, "`selector` not auto-generated");
    }
}

/// Validates that an indexed Job's pod hostnames, `<name>-<index>`, are valid DNS labels.
fn validate_pod_hostnames(errors: &mut ErrorList, object: &Value, _: &FieldPath<'_>) {
    let spec = &object["spec"];
    let name = text(&object["metadata"], "name");
    let completions = number(spec, "completions").unwrap_or_default();
    if name.is_empty() || completions <= 0 || text(spec, "completionMode") != "Indexed" {
        return;
    }

    // The last index gives the longest hostname.
    let host = format!("{name}-{}", completions - 1);
    if !names::dns1123_label(&host).is_empty() {
        // The message is upstream's, including its grammar.
        let detail = format!("will not able to create pod with invalid DNS label: {host}");
        errors.add(FieldError::invalid("metadata.name", name, detail));
    }
}

pub(super) fn validate_job_spec(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let empty = json!({});
    JOB_SPEC.apply(errors, if spec.is_null() { &empty } else { spec }, path);
    let template = path.child("template");
    let Some(value) = spec.get("template") else {
        errors.add(FieldError::required(template.child("spec.containers"), ""));
        return;
    };
    pod::validate_pod_template(errors, value, &template, &[]);
    let policy = value.at("/spec/restartPolicy").and_then(Value::as_str).unwrap_or_default();
    let path = template.child("spec.restartPolicy");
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

/// Validates `podReplacementPolicy`, which must be `Failed` if the Job has a `podFailurePolicy`.
fn validate_replacement_policy(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let allowed: &[&str] =
        if spec.get("podFailurePolicy").is_some() { &["Failed"] } else { &["Failed", "TerminatingOrFailed"] };
    errors.one_of_if_set(spec, path, "podReplacementPolicy", allowed);
}
