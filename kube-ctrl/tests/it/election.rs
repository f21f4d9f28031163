//! Leader election tests against the fake API server.

use super::fake::FakeApiServer;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::Api;
use kube_ctrl::Clock;
use kube_ctrl::leader::{self, ElectionConfig, LeadershipEnd};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

struct LeaderElectionFixture {
    client: kube::Client,
    clock: Clock,
    leaders: Arc<Mutex<Vec<&'static str>>>,
}

impl LeaderElectionFixture {
    fn new() -> Self {
        let clock = Clock::anchored("2026-01-01T00:00:00Z".parse().unwrap());
        Self { client: FakeApiServer::new(clock).client(), clock, leaders: Arc::default() }
    }

    fn add(&self, identity: &'static str) -> (CancellationToken, tokio::task::JoinHandle<LeadershipEnd>) {
        let shutdown = CancellationToken::new();
        let leading = self.leaders.clone();
        let config =
            ElectionConfig { clock: self.clock, ..ElectionConfig::new("kube-controller-manager", identity) };
        let client = self.client.clone();
        let token = shutdown.clone();
        let task = tokio::spawn(async move {
            let lead = |token: CancellationToken| async move {
                leading.lock().push(identity);
                token.cancelled().await;
                leading.lock().retain(|leader| *leader != identity);
            };
            leader::run(client, config, token, lead).await.unwrap()
        });
        (shutdown, task)
    }

    async fn lease(&self) -> (String, i32) {
        let leases: Api<Lease> = Api::namespaced(self.client.clone(), "kube-system");
        let spec = leases.get("kube-controller-manager").await.unwrap().spec.unwrap();
        (spec.holder_identity.unwrap(), spec.lease_transitions.unwrap())
    }

    fn leaders(&self) -> Vec<&'static str> {
        self.leaders.lock().clone()
    }
}

#[tokio::test(start_paused = true)]
async fn leader_election_hands_over_immediately_on_shutdown() {
    let candidates = LeaderElectionFixture::new();
    let (stop, first) = candidates.add("first");
    tokio::time::sleep(Duration::from_secs(1)).await;
    let _second = candidates.add("second");
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert_eq!(candidates.leaders(), ["first"]);
    assert_eq!(candidates.lease().await, ("first".into(), 0));

    stop.cancel();
    assert_eq!(first.await.unwrap(), LeadershipEnd::Shutdown);
    assert_eq!(candidates.lease().await.0, "");
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(candidates.leaders(), ["second"]);
    assert_eq!(candidates.lease().await, ("second".into(), 1));
}

#[tokio::test(start_paused = true)]
async fn leader_election_replaces_crashed_leader_after_lease_duration() {
    let candidates = LeaderElectionFixture::new();
    let (_, first) = candidates.add("first");
    tokio::time::sleep(Duration::from_secs(1)).await;
    let _second = candidates.add("second");
    tokio::time::sleep(Duration::from_secs(30)).await;
    first.abort();
    tokio::time::sleep(Duration::from_secs(12)).await;
    assert_eq!(candidates.lease().await.0, "first");
    tokio::time::sleep(Duration::from_secs(8)).await;
    assert_eq!(candidates.lease().await, ("second".into(), 1));
}
