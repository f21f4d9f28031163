//! The workloads of the leak test. Every cycle uses new names and images, so that a leaking map keyed by them
//! would grow.

use std::time::Duration;

use k8s_openapi::api::{
    apps::v1::Deployment,
    batch::v1::{CronJob, Job},
    core::v1::{Namespace, Pod},
};
use kube::{Api, api::DeleteParams};
use kube_cluster::{TestCluster, testing::Script};
use kube_node::runtime::fake::FakeRuntime;

use crate::MINUTE;

/// The run time of a crashing container, short enough that the `CrashLoopBackOff` delay never resets.
const CRASHES_AFTER: Duration = Duration::from_secs(9 * 60);

/// Disables token automounting. The API server caches the last 512 pods that got a token, and that cache
/// would hide real growth during the days it takes to fill.
const NO_TOKEN: &str = "automountServiceAccountToken: false";

pub(crate) fn script_images(runtime: &FakeRuntime) {
    for (image, run_for, exit_code) in
        [("crash", CRASHES_AFTER, 1), ("succeed", MINUTE, 0), ("fail", MINUTE, 1)]
    {
        let logs = vec!["output".to_owned()];
        runtime.script(image, Script { run_for: Some(run_for), exit_code, logs, ..Script::default() });
    }
}

/// Creates a crash-looping DaemonSet and two CronJobs.
pub(crate) async fn install(cluster: &TestCluster) {
    let crash_loop = format!(
        "{{apiVersion: apps/v1, kind: DaemonSet, metadata: {{name: crash}}, spec: {{selector: {{matchLabels: {{app: crash}}}},
          template: {{metadata: {{labels: {{app: crash}}}}, spec: {{{NO_TOKEN}, containers: [{{name: c, image: crash}}]}}}}}}}}"
    );
    cluster.apply(&crash_loop).await.unwrap();
    for (image, schedule) in [("succeed", "10 */2 * * *"), ("fail", "20 */2 * * *")] {
        let cron_job = format!(
            "{{apiVersion: batch/v1, kind: CronJob, metadata: {{name: {image}}}, spec: {{schedule: '{schedule}',
              successfulJobsHistoryLimit: 1, failedJobsHistoryLimit: 1, jobTemplate: {{spec: {{
              backoffLimit: 1, template: {{spec: {{{NO_TOKEN}, restartPolicy: Never, containers: [{{name: c, image: {image}}}]}}}}}}}}}}}}"
        );
        cluster.apply(&cron_job).await.unwrap();
    }
}

pub(crate) fn image(version: u32) -> String {
    format!("web:{version}")
}

pub(crate) async fn roll_out(cluster: &TestCluster, version: u32) {
    cluster.apply(&application_manifests("default", version)).await.unwrap();
    cluster.wait_ready::<Deployment>("web").await.unwrap();
}

pub(crate) async fn create_and_delete_namespace(cluster: &TestCluster, version: u32) {
    let name = format!("preview-{version}");
    let objects = format!(
        "{{apiVersion: v1, kind: Namespace, metadata: {{name: {name}}}}}\n---\n{}\n---
{{apiVersion: batch/v1, kind: Job, metadata: {{name: migrate, namespace: {name}}},
  spec: {{template: {{spec: {{{NO_TOKEN}, restartPolicy: Never, containers: [{{name: c, image: succeed}}]}}}}}}}}",
        application_manifests(&name, version)
    );
    cluster.apply(&objects).await.unwrap();
    cluster.wait_ready::<Deployment>(&format!("{name}/web")).await.unwrap();
    cluster.wait_ready::<Job>(&format!("{name}/migrate")).await.unwrap();
    Api::<Namespace>::all(cluster.admin()).delete(&name, &DeleteParams::default()).await.unwrap();
    cluster.wait_deleted::<Namespace>(&name).await.unwrap();
}

/// Asserts that the crash loops and CronJobs kept running, because an idle cluster would pass the leak check
/// trivially.
pub(crate) async fn assert_active(cluster: &TestCluster, elapsed: Duration) {
    let pods = Api::<Pod>::default_namespaced(cluster.admin()).list(&Default::default()).await.unwrap();
    let statuses = pods.into_iter().filter_map(|pod| pod.status?.container_statuses).flatten();
    let restarts = statuses.map(|status| status.restart_count).max().unwrap();
    assert!(2 * CRASHES_AFTER * restarts.unsigned_abs() > elapsed, "only {restarts} restarts");
    let last = cluster.get::<CronJob>("succeed").await.unwrap().status.unwrap().last_successful_time.unwrap();
    assert!(
        cluster.clock().now().duration_since(last.0).as_mins() <= 120,
        "the last Job succeeded at {}",
        last.0
    );
}

/// Returns the manifests of a Deployment with probes and volumes, its ConfigMap and its Service.
fn application_manifests(namespace: &str, version: u32) -> String {
    let metadata = format!("metadata: {{name: web, namespace: {namespace}}}");
    let image = image(version);
    format!(
        "{{apiVersion: v1, kind: ConfigMap, {metadata}, data: {{version: '{version}'}}}}
---
{{apiVersion: v1, kind: Service, {metadata}, spec: {{selector: {{app: web}}, ports: [{{port: 80}}]}}}}
---
{{apiVersion: apps/v1, kind: Deployment, {metadata}, spec: {{replicas: 2, revisionHistoryLimit: 2, selector: {{matchLabels: {{app: web}}}},
  template: {{metadata: {{labels: {{app: web}}}}, spec: {{
    {NO_TOKEN}, volumes: [{{name: config, configMap: {{name: web}}}}, {{name: scratch, emptyDir: {{}}}}],
    containers: [{{name: c, image: '{image}', livenessProbe: {{httpGet: {{port: 80}}, periodSeconds: 600}},
      volumeMounts: [{{name: config, mountPath: /config}}, {{name: scratch, mountPath: /tmp}}]}}]}}}}}}}}"
    )
}
