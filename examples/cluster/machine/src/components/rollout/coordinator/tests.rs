use k8s_openapi::api::core::v1::Node;
use kube_cluster_compose::{Cluster, objects};
use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::config::MachineConfig;
use crate::config::settings::DeclaredSettings;
use crate::host::local_node::LocalNode;
use crate::resolve::rollout::stage;
use crate::resolve::settings::SettingSources;
use crate::state::rollout::{FILE, NodeReport};

/// An API server with the machines `one` and `two`. The committed HTTP port is the default, 80.
struct Fixture {
    _cluster: Cluster,
    api: RolloutApi,
    dir: TempDir,
}

impl Fixture {
    async fn new() -> Self {
        let cluster = Cluster::builder().without_controllers().without_scheduler().start().await.unwrap();
        let admin = cluster.admin();
        let api = RolloutApi(admin.clone());
        let dir = tempfile::tempdir().unwrap();

        for name in ["one", "two"] {
            std::fs::create_dir(dir.path().join(name)).unwrap();
            objects::create(&objects::all::<Node>(&admin), json!({"metadata": {"name": name}}))
                .await
                .unwrap();
            api.report(name, &NodeReport::default()).await.unwrap();
        }

        let fixture = Self { _cluster: cluster, api, dir };
        settings::write(fixture.spec("one", 80), admin, DeclaredSettings::new()).await.unwrap();
        fixture
    }

    fn spec(&self, name: &str, port: u16) -> SettingsSpec {
        let mut machine = MachineConfig::new(self.dir.path().join(name));
        machine.node.name = Some(name.into());
        machine.cluster.ingress_http_port = Some(port);
        SettingsSpec::new(&machine, &LocalNode::detect(&machine), SettingSources::new(&machine, None))
    }

    /// Starts a machine with this HTTP port, and returns the stored rollout.
    async fn start(&self, name: &str, port: u16) -> Rollout {
        let spec = self.spec(name, port);
        stage(&spec, &self.api.settings().await.unwrap());
        propose_at_start(&spec, self.api.0.clone()).await;
        self.api.read().await.unwrap().rollout.unwrap()
    }

    async fn abort(&self) {
        let stored = self.api.read().await.unwrap();
        assert!(self.api.replace(&stored, stored.running().unwrap().stopped("aborted")).await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn corrected_value_replaces_its_rollout_at_start() {
    let fixture = Fixture::new().await;
    let first = fixture.start("one", 81).await;
    assert_eq!(fixture.start("one", 81).await, first);

    let corrected = fixture.start("one", 82).await;
    assert_eq!(corrected.change.to_string(), "--ingress-http-port 82");
    assert!(corrected.is_running());

    assert!(fixture.start("one", 80).await.is_withdrawn());
    assert!(fixture.start("one", 83).await.is_running());
}

#[tokio::test(start_paused = true)]
async fn second_control_plane_repeats_stopped_rollout_only_on_retry() {
    let fixture = Fixture::new().await;
    fixture.start("one", 81).await;
    fixture.abort().await;
    assert!(!fixture.start("two", 81).await.is_running());

    LocalRollout::update(&fixture.dir.path().join("two"), |local| local.rejected.clear()).unwrap();
    assert!(fixture.start("two", 81).await.is_running());
}

#[tokio::test(start_paused = true)]
async fn rejection_outlasts_malformed_rollout_file() {
    let fixture = Fixture::new().await;
    fixture.start("one", 81).await;
    fixture.abort().await;

    let dir = fixture.dir.path().join("one");
    std::fs::write(dir.join(FILE), "{").unwrap();
    assert!(!fixture.start("one", 81).await.is_running());
    assert_eq!(LocalRollout::read(&dir).rejected.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn rollout_is_withdrawn_when_correction_cannot_be_saved() {
    let fixture = Fixture::new().await;
    fixture.start("one", 81).await;

    // Like a full disk, a directory in place of the temporary file fails writes and allows removals.
    std::fs::create_dir(fixture.dir.path().join("one/.rollout.json.tmp")).unwrap();
    assert!(fixture.start("one", 82).await.is_withdrawn());
}
