//! Jobs and cron jobs.

use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::{Rules, fill, object_at, pod, text, warnings};

pub(super) fn job() -> Rules {
    Rules { default, create, pods: "/spec/template", warnings: warnings::job, ..Rules::NONE }
}

pub(super) fn cron_job() -> Rules {
    Rules {
        default: |o| pod::default_template(o, "/spec/jobTemplate/spec/template"),
        pods: "/spec/jobTemplate/spec/template",
        warnings: warnings::cron_job,
        ..Rules::NONE
    }
}

fn default(job: &mut Value) {
    pod::default_template(job, "/spec/template");
    let Some(spec) = job.get_mut("spec").and_then(Value::as_object_mut) else { return };
    // One pod for whoever says nothing. Who says how many run at once does not say how many there are.
    if spec.get("parallelism").is_none() {
        spec.entry("completions").or_insert_with(|| 1.into());
        spec.insert("parallelism".to_owned(), 1.into());
    }
    let given = |field: &str| spec.get(field).is_some();
    let (by_index, by_reason) = (given("backoffLimitPerIndex"), given("podFailurePolicy"));
    // Who counts failures by index does not count them together; who looks at their reasons waits until they are known.
    fill(spec, "backoffLimit", if by_index { i32::MAX } else { 6 });
    fill(spec, "podReplacementPolicy", if by_reason { "Failed" } else { "TerminatingOrFailed" });
    // The pods of a new job get more labels first.
    if spec.contains_key("selector") {
        label(job);
    }
}

/// A job without labels has those of its pods.
fn label(job: &mut Value) {
    let labels = job.at("/spec/template/metadata/labels").cloned();
    if let (Some(labels), Some(metadata)) = (labels, object_at(job, &["metadata"])) {
        metadata.entry("labels").or_insert(labels);
    }
}

/// Unless the client brings a selector, the job selects its pods by its own uid.
fn create(job: &mut Value) {
    if job.at("/spec/manualSelector") == Some(&Value::Bool(true)) {
        return;
    }
    let (name, uid) = (text(job, "/metadata/name").to_owned(), text(job, "/metadata/uid").to_owned());
    if uid.is_empty() {
        return;
    }
    if let Some(labels) = object_at(job, &["spec", "template", "metadata", "labels"]) {
        for prefix in ["", "batch.kubernetes.io/"] {
            fill(labels, &format!("{prefix}job-name"), name.as_str());
            fill(labels, &format!("{prefix}controller-uid"), uid.as_str());
        }
    }
    if let Some(selector) = object_at(job, &["spec", "selector", "matchLabels"]) {
        fill(selector, "batch.kubernetes.io/controller-uid", uid);
    }
    label(job);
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
    fn only_who_says_nothing_wants_one_pod() {
        check(json!({}), 1, Some(1));
        check(json!({"parallelism": 1}), 1, None);
        check(json!({"completions": 3}), 1, Some(3));
    }
}
