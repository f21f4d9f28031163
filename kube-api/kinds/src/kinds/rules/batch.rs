//! The rules for Jobs and CronJobs.

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::{BuiltinRules, object_at, pod, set_default, text, warnings};

const DEFAULT_BACKOFF_LIMIT: i32 = 6;

pub(super) fn job() -> BuiltinRules {
    BuiltinRules {
        set_defaults: default,
        on_create: generate_selector,
        pod_pointer: Some("/spec/template"),
        warnings: warnings::job,
        spec_warnings: Some(warnings::job_spec),
        ..BuiltinRules::NONE
    }
}

pub(super) fn cron_job() -> BuiltinRules {
    BuiltinRules {
        set_defaults: |cron_job| pod::default_template(cron_job, "/spec/jobTemplate/spec/template"),
        pod_pointer: Some("/spec/jobTemplate/spec/template"),
        warnings: warnings::cron_job,
        spec_warnings: Some(warnings::cron_job_spec),
        ..BuiltinRules::NONE
    }
}

fn default(job: &mut Value) {
    pod::default_template(job, "/spec/template");
    let Some(spec) = job.get_mut("spec").and_then(Value::as_object_mut) else { return };

    // With neither `completions` nor `parallelism` set, the Job runs one pod. If only `parallelism` is set,
    // `completions` stays unset.
    if !spec.contains_key("parallelism") {
        spec.entry("completions").or_insert_with(|| 1.into());
        spec.insert("parallelism".to_owned(), 1.into());
    }

    // With `backoffLimitPerIndex` there is no overall backoff limit.
    let backoff_limit =
        if spec.contains_key("backoffLimitPerIndex") { i32::MAX } else { DEFAULT_BACKOFF_LIMIT };
    set_default(spec, "backoffLimit", backoff_limit);

    // With a `podFailurePolicy`, pods are replaced only once they have failed.
    let replacement = if spec.contains_key("podFailurePolicy") { "Failed" } else { "TerminatingOrFailed" };
    spec.entry("podReplacementPolicy").or_insert_with(|| replacement.into());

    // A new Job without a selector copies its pod template's labels later, after the generated labels are
    // added to the template.
    if spec.contains_key("selector") {
        default_labels(job);
    }
}

/// Defaults a Job's labels to those of its pod template.
fn default_labels(job: &mut Value) {
    let labels = job.at("/spec/template/metadata/labels").cloned();
    if let (Some(labels), Some(metadata)) = (labels, object_at(job, &["metadata"])) {
        metadata.entry("labels").or_insert(labels);
    }
}

/// Generates a Job's selector and pod labels from its UID and name, unless `manualSelector` is set.
fn generate_selector(job: &mut Value) {
    if job.at("/spec/manualSelector") == Some(&Value::Bool(true)) {
        return;
    }
    let name = text(job, "/metadata/name").to_owned();
    let uid = text(job, "/metadata/uid").to_owned();
    if uid.is_empty() {
        return;
    }
    if let Some(labels) = object_at(job, &["spec", "template", "metadata", "labels"]) {
        for prefix in ["", "batch.kubernetes.io/"] {
            set_default(labels, &format!("{prefix}job-name"), name.as_str());
            set_default(labels, &format!("{prefix}controller-uid"), uid.as_str());
        }
    }
    if let Some(selector) = object_at(job, &["spec", "selector", "matchLabels"]) {
        set_default(selector, "batch.kubernetes.io/controller-uid", uid);
    }
    default_labels(job);
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::kinds::Kinds;

    #[track_caller]
    fn check(spec: Value, parallelism: u64, completions: Option<u64>) {
        let mut job = json!({"spec": spec});
        Kinds::builtin().find("batch", "v1", "jobs").unwrap().default(&mut job);
        let number = |field: &str| job["spec"][field].as_u64();
        assert_eq!((number("parallelism"), number("completions")), (Some(parallelism), completions));
    }

    #[test]
    fn job_completions_default_only_without_parallelism() {
        check(json!({}), 1, Some(1));
        check(json!({"parallelism": 1}), 1, None);
        check(json!({"completions": 3}), 1, Some(3));
    }
}
