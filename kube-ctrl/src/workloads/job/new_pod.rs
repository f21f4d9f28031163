//! Builds the pods of a Job.

use super::pod_state::{
    COMPLETION_INDEX_KEY, INDEX_FAILURE_COUNT, INDEX_IGNORED_FAILURE_COUNT, IndexFailures,
};
use super::policy::{PodFailureAction, match_pod_failure_policy};
use super::sync_context::{JobSyncContext, is_indexed};
use super::tracking::TRACKING_FINALIZER;
use crate::workloads::replicaset::pod_from_template;
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{Container, EnvVar, EnvVarSource, ObjectFieldSelector, Pod};

const COMPLETION_INDEX_ENV: &str = "JOB_COMPLETION_INDEX";
/// The maximum length of a `generateName` prefix, which leaves room for the API server's random suffix.
const MAX_GENERATE_NAME_LEN: usize = 58;

impl JobSyncContext<'_> {
    /// Builds a pod with the tracking finalizer, and with a completion index for an Indexed Job.
    pub(super) fn build_pod(&self, index: Option<i32>) -> Pod {
        let mut pod = new_pod(self.job, self.spec);
        if let Some(index) = index {
            set_completion_index(&mut pod, self.job, index);
            annotate_failures(&mut pod, self.spec, self.index_failures(index));
        }
        pod
    }

    /// Returns how often a completion index has failed so far.
    fn index_failures(&self, index: i32) -> IndexFailures {
        let Some(last_failed) = self.last_failed_pods.get(&index) else { return IndexFailures::default() };

        // The pod's annotations count only the failures before its own.
        let mut failures = IndexFailures::of(last_failed);
        if match_pod_failure_policy(self.spec, last_failed) == PodFailureAction::Ignore {
            failures.ignored += 1;
        } else {
            failures.counted += 1;
        }
        failures
    }
}

/// Builds a pod of a new Job. Only an Indexed Job uses `index`.
pub(crate) fn first_pod(job: &Job, spec: &JobSpec, index: i32) -> Pod {
    let mut pod = new_pod(job, spec);
    if is_indexed(spec) {
        set_completion_index(&mut pod, job, index);
    }
    annotate_failures(&mut pod, spec, IndexFailures::default());
    pod
}

fn new_pod(job: &Job, spec: &JobSpec) -> Pod {
    let mut pod = pod_from_template(job, Some(&spec.template));
    let finalizers = pod.metadata.finalizers.get_or_insert_default();
    if !finalizers.iter().any(|existing| existing == TRACKING_FINALIZER) {
        finalizers.push(TRACKING_FINALIZER.into());
    }
    pod
}

/// Puts the index into a pod's name, label, annotation, hostname and environment.
fn set_completion_index(pod: &mut Pod, job: &Job, index: i32) {
    // The API server would cut a long prefix at its end, where the index is, so the Job's name is cut instead.
    let job_name = job.metadata.name.as_deref().unwrap_or_default();
    let suffix = format!("-{index}-");
    let prefix = job_name.get(..MAX_GENERATE_NAME_LEN.saturating_sub(suffix.len())).unwrap_or(job_name);
    pod.metadata.generate_name = Some(format!("{prefix}{suffix}"));

    pod.metadata.labels.get_or_insert_default().insert(COMPLETION_INDEX_KEY.into(), index.to_string());
    pod.metadata.annotations.get_or_insert_default().insert(COMPLETION_INDEX_KEY.into(), index.to_string());

    let spec = pod.spec.get_or_insert_default();
    spec.hostname = Some(format!("{job_name}-{index}"));
    for container in spec.init_containers.iter_mut().flatten().chain(&mut spec.containers) {
        add_completion_index_env(container);
    }
}

/// Passes an index's failure counts on to its next pod, if the Job limits them.
fn annotate_failures(pod: &mut Pod, spec: &JobSpec, failures: IndexFailures) {
    if spec.backoff_limit_per_index.is_none() {
        return;
    }

    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations.insert(INDEX_FAILURE_COUNT.into(), failures.counted.to_string());
    if failures.ignored > 0 {
        annotations.insert(INDEX_IGNORED_FAILURE_COUNT.into(), failures.ignored.to_string());
    }
}

/// Adds `JOB_COMPLETION_INDEX` to a container, unless the template defines it.
fn add_completion_index_env(container: &mut Container) {
    let env = container.env.get_or_insert_default();
    if env.iter().any(|existing| existing.name == COMPLETION_INDEX_ENV) {
        return;
    }

    let field_path = format!("metadata.labels['{COMPLETION_INDEX_KEY}']");
    let field = ObjectFieldSelector { field_path, api_version: None };
    let source = EnvVarSource { field_ref: Some(field), ..EnvVarSource::default() };
    env.push(EnvVar { name: COMPLETION_INDEX_ENV.into(), value_from: Some(source), value: None });
}
