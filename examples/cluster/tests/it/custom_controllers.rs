//! Tests what a wait that times out says about the controllers of `Builder::controller`.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::certificates::v1::ClusterTrustBundle;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::Api;
use kube_cluster::testing::{Level, TestBuilder};
use kube_cluster::{Result, TestCluster};
use kube_ctrl::runner::{Action, Informer, Key, Plan, Reconcile, Wiring};

use crate::config_map;

/// Returns an error for the ConfigMap `typo`, and writes an invalid Secret for the ConfigMap `invalid`.
struct FailingController(Informer<ConfigMap>);

impl Reconcile for FailingController {
    type View = Arc<ConfigMap>;

    fn name(&self) -> &'static str {
        "failing"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<ConfigMap>();
    }

    async fn observe(&self, key: &Key) -> kube_ctrl::Result<Option<Self::View>> {
        let Some(map) = self.0.get(key) else { return Ok(None) };
        match key.name.as_str() {
            "typo" => Err(kube_ctrl::Error::custom(format!("unknown stage {}", "x".repeat(10_000)))),
            "invalid" => Ok(Some(map)),
            _ => Ok(None),
        }
    }

    fn plan(&self, map: &Self::View, _: Timestamp) -> Plan {
        let mut secret = Secret::default();
        secret.metadata.name = Some("Not_Valid".into());
        secret.metadata.namespace.clone_from(&map.metadata.namespace);
        Plan::of(vec![Action::Ensure(secret.into())])
    }
}

fn builder() -> TestBuilder {
    TestCluster::builder().timeout(Duration::from_secs(5))
}

async fn start_with_failing_controller() -> Result<TestCluster> {
    builder().with(|cluster| cluster.controller(|informers| FailingController(informers.get()))).start().await
}

async fn timeout_report(cluster: &TestCluster) -> String {
    cluster.wait_for("never", |_: &Secret| true).await.unwrap_err().to_string()
}

#[tokio::test(start_paused = true)]
async fn wait_timeout_reports_refused_requests_of_custom_controller() -> Result<()> {
    let cluster = start_with_failing_controller().await?;
    cluster.apply(&config_map("invalid")).await?;

    let report = timeout_report(&cluster).await;
    let refusal = report.lines().find(|line| line.starts_with("  create secrets by kubernetes-admin"));
    assert!(refusal.is_some_and(|line| line.contains("422") && line.contains("Not_Valid")), "{report}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn wait_timeout_reports_error_of_custom_controller_until_it_succeeds() -> Result<()> {
    let cluster = start_with_failing_controller().await?;
    cluster.apply(&config_map("typo")).await?;

    let report = timeout_report(&cluster).await;
    let expected = "  failing failed to reconcile default/typo: unknown stage xxx";
    assert_eq!(report.matches(expected).count(), 1, "{report}");
    assert!(report.len() < 1_000, "{report}");

    Api::<ConfigMap>::default_namespaced(cluster.admin()).delete("typo", &Default::default()).await?;
    let report = timeout_report(&cluster).await;
    assert!(!report.contains("failing"), "{report}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn wait_timeout_reports_kind_that_custom_controller_waits_for() -> Result<()> {
    let builder = builder().level(Level::V1_35).with(|cluster| {
        cluster.controller(|informers| {
            _ = informers.get::<ClusterTrustBundle>();
            FailingController(informers.get())
        })
    });

    let report = timeout_report(&builder.start().await?).await;
    let expected = "  failing waits until certificates.k8s.io/v1 ClusterTrustBundle is served";
    assert!(report.contains(expected), "{report}");
    Ok(())
}
