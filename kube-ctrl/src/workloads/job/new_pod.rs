//! Builds the pods of a Job.

use super::TRACKING_FINALIZER;
use super::policy::{PodFailureAction, match_pod_failure_policy};
use super::sync_context::{
    COMPLETION_INDEX_KEY, INDEX_FAILURE_COUNT, INDEX_IGNORED_FAILURE_COUNT, JobSyncContext, int_annotation,
    is_indexed,
};
use crate::workloads::replicaset::pod_from_template;
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{Container, EnvVar, EnvVarSource, ObjectFieldSelector, Pod};

const COMPLETION_INDEX_ENV: &str = "JOB_COMPLETION_INDEX";
/// The maximum length of a `generateName` prefix, which leaves room for the API server's random suffix.
const MAX_GENERATE_NAME_LEN: usize = 58;

impl JobSyncContext<'_> {
    /// Builds a pod with the tracking finalizer, and with a completion index for an Indexed Job.
    pub(super) fn build_pod(&self, index: Option<i32>) -> Pod {
        let mut pod = new_pod(self.job, self.spec, index);
        if let Some(index) = index {
            annotate_failure_counts(&mut pod, self.spec, self.index_failure_counts(index));
        }
        pod
    }

    /// Returns how many failures of a completion index the pod failure policy has counted so far, and how
    /// many it has ignored.
    fn index_failure_counts(&self, index: i32) -> (i32, i32) {
        let Some(last) = self.last_failed_pods.get(&index) else { return (0, 0) };
        let existing = |name| int_annotation(last, name).unwrap_or(0);
        match match_pod_failure_policy(self.spec, last) {
            PodFailureAction::Ignore => {
                (existing(INDEX_FAILURE_COUNT), existing(INDEX_IGNORED_FAILURE_COUNT) + 1)
            }
            _ => (existing(INDEX_FAILURE_COUNT) + 1, existing(INDEX_IGNORED_FAILURE_COUNT)),
        }
    }
}

/// Builds a pod of a new Job. Only an Indexed Job uses `index`.
pub(crate) fn first_pod(job: &Job, spec: &JobSpec, index: i32) -> Pod {
    let index = is_indexed(spec).then_some(index);
    let mut pod = new_pod(job, spec, index);
    annotate_failure_counts(&mut pod, spec, (0, 0));
    pod
}

fn new_pod(job: &Job, spec: &JobSpec, index: Option<i32>) -> Pod {
    let mut pod = pod_from_template(job, Some(&spec.template));
    let finalizers = pod.metadata.finalizers.get_or_insert_default();
    if !finalizers.iter().any(|existing| existing == TRACKING_FINALIZER) {
        finalizers.push(TRACKING_FINALIZER.into());
    }
    if let Some(index) = index {
        set_completion_index(&mut pod, job, index);
    }
    pod
}

fn set_completion_index(pod: &mut Pod, job: &Job, index: i32) {
    let name = job.metadata.name.as_deref().unwrap_or_default();
    let tail = format!("-{index}-");
    let head = name.get(..MAX_GENERATE_NAME_LEN.saturating_sub(tail.len())).unwrap_or(name);
    pod.metadata.generate_name = Some(format!("{head}{tail}"));
    pod.metadata.labels.get_or_insert_default().insert(COMPLETION_INDEX_KEY.into(), index.to_string());
    pod.metadata.annotations.get_or_insert_default().insert(COMPLETION_INDEX_KEY.into(), index.to_string());

    let spec = pod.spec.get_or_insert_default();
    spec.hostname = Some(format!("{name}-{index}"));
    spec.init_containers.iter_mut().flatten().chain(&mut spec.containers).for_each(add_completion_index_env);
}

fn annotate_failure_counts(pod: &mut Pod, spec: &JobSpec, (failures, ignored): (i32, i32)) {
    if spec.backoff_limit_per_index.is_none() {
        return;
    }

    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations.insert(INDEX_FAILURE_COUNT.into(), failures.to_string());
    if ignored > 0 {
        annotations.insert(INDEX_IGNORED_FAILURE_COUNT.into(), ignored.to_string());
    }
}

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
