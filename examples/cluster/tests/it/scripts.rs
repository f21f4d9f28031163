//! Tests the default behaviour of simulated containers, and how scripts select them.

use std::time::Duration;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{AttachParams, LogParams};
use kube_cluster::testing::{Script, Selector};
use kube_cluster::{Error, Result, TestCluster};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use crate::{HPA, deployment_manifest, job_manifest, pod_manifest, start_cluster};

fn logging(line: &str) -> Script {
    Script { logs: vec![line.to_owned()], ..Script::default() }
}

#[tokio::test(start_paused = true)]
async fn init_containers_and_jobs_complete_by_default() -> Result<()> {
    let cluster = start_cluster().await;
    // The script is meant for the regular container, and must not block the init container with its image.
    cluster.script("app", logging("up"));
    let init = "initContainers: [{name: a, image: setup}, {name: b, image: app}, {name: sidecar, image: proxy, restartPolicy: Always}]";
    cluster.apply(&format!("{}\n---\n{}", pod_manifest("", init), job_manifest("completions: 2"))).await?;
    cluster.wait_ready::<Job>("job").await?;
    let status = cluster.wait_ready::<Pod>("p").await?.status.unwrap();
    let sidecar = &status.init_container_statuses.unwrap()[2];
    assert!(sidecar.ready && sidecar.restart_count == 0, "{sidecar:?}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn most_specific_script_applies() -> Result<()> {
    let cluster = start_cluster().await;
    let metadata = "name: p, labels: {tier: db}, annotations: {mode: slow}";
    cluster.apply(&pod_manifest("", "").replace("name: p", metadata).replace("app", "app:2")).await?;
    cluster.wait_ready::<Pod>("p").await?;
    let pods = Api::<Pod>::default_namespaced(cluster.admin());
    for (selector, applies) in [
        (Selector::all().image("app"), true),
        (Selector::all().image("app:2"), true),
        (Selector::all().image("docker.io/library/app"), false),
        (Selector::all().label("tier", "web"), false),
        (Selector::all().label("tier", "db"), true),
        (Selector::all().annotation("mode", "slow"), true),
        (Selector::all().container("other"), false),
        (Selector::all().container("c"), true),
    ] {
        cluster.script_for(selector.clone(), logging(&selector.to_string()));
        let log = pods.logs("p", &LogParams::default()).await?;
        assert_eq!(log == format!("{selector}\n"), applies, "{selector}: {log}");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn timeout_reports_unmatched_script_and_running_init_container() -> Result<()> {
    let cluster = TestCluster::builder().nodes(2).seed(5).timeout(Duration::from_secs(30)).start().await?;
    cluster.script("setup", Script::default());
    cluster.script("ap", Script::default());
    cluster.apply(&pod_manifest("", "initContainers: [{name: init, image: setup}]")).await?;
    let report = cluster.wait_ready::<Pod>("p").await.unwrap_err().to_string();
    assert!(
        report.contains("init container init is running") && !report.contains("for image setup"),
        "{report}"
    );
    assert!(report.ends_with("\nthe script for image ap never matched\nseed: KUBE_TEST_SEED=5"), "{report}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn wait_ready_fails_as_soon_as_job_fails() -> Result<()> {
    let cluster = start_cluster().await;
    let start = Instant::now();
    cluster
        .script("task", Script { run_for: Some(Duration::from_secs(1)), exit_code: 1, ..Script::default() });
    cluster.apply(&job_manifest("backoffLimit: 0")).await?;
    let error = cluster.wait_ready::<Job>("job").await.unwrap_err();
    assert!(matches!(&error, Error::Failed(text) if text.contains("BackoffLimitExceeded")), "{error}");
    assert!(start.elapsed() < Duration::from_secs(60));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn scripted_usage_scales_hpa_up_and_down() -> Result<()> {
    let cluster = start_cluster().await;
    cluster.apply(&format!("{}\n---\n{HPA}", deployment_manifest("web", 1))).await?;
    cluster.wait_ready::<Deployment>("web").await?;
    for (cpu_millis, replicas) in [(Some(500), 4), (Some(10), 1)] {
        cluster.script("app", Script { cpu_millis, ..Script::default() });
        cluster.wait_for("web", |web: &Deployment| web.spec.replicas == Some(replicas)).await?;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn unscripted_logs_and_exec_say_simulated_and_terminal_can_be_left() -> Result<()> {
    let cluster = start_cluster().await;
    cluster.apply(&pod_manifest("", "")).await?;
    cluster.wait_ready::<Pod>("p").await?;
    let pods = Api::<Pod>::default_namespaced(cluster.client());
    assert!(pods.logs("p", &LogParams::default()).await?.contains("is simulated"));
    let mut process = pods.exec("p", ["ls"], &AttachParams::default()).await?;
    let mut output = String::new();
    process.stderr().unwrap().read_to_string(&mut output).await.unwrap();
    assert!(output.contains("is simulated"), "{output}");

    let mut shell = pods.exec("p", ["sh"], &AttachParams::interactive_tty()).await?;
    let mut output = String::new();
    let mut stdin = shell.stdin().unwrap();
    let mut stdout = shell.stdout().unwrap();
    stdin.write_all(b"exit\r").await.unwrap();
    timeout(Duration::from_secs(60), stdout.read_to_string(&mut output)).await.unwrap().unwrap();
    assert!(output.ends_with("Press Ctrl-D to leave.\r\nexit\r\n"), "{output:?}");
    Ok(())
}
