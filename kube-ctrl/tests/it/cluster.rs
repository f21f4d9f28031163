//! A test cluster with running controllers and a fake kubelet that starts and stops pods.

use super::accounts::ControllerClients;
use super::external::{EXTERNAL_CONTROLLERS, FakeCloudAndVolumes};
use super::fake::FakeApiServer;
use super::identity;
use super::recent::{ROOT_CA, TRUST_BUNDLE_PUBLISHER};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Event, Namespace, Node, Pod, ServiceAccount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube_api::Level;
use kube_api::auth::AuthorizationMode;
use kube_ctrl::runner::Key;
use kube_ctrl::{Clock, Config, ControllerManager};
use kube_ctrl_informer::Field;
use kube_store::StoreExt;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The API server implementation that a test runs against.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ApiServerVariant {
    Fake,
    Real,
    /// The real API server, behaving as Kubernetes 1.37.
    Recent,
}

/// An object written directly to the store before the API server starts, bypassing validation.
pub(crate) struct PreloadedObject {
    /// The API group, or `core` for the core group.
    pub(crate) group: &'static str,
    pub(crate) plural: &'static str,
    pub(crate) object: Value,
}

impl PreloadedObject {
    /// Returns the storage key under which kube-api keeps the object.
    fn key(&self) -> String {
        let name = &self.object["metadata"]["name"];
        let namespace = &self.object["metadata"]["namespace"];
        let namespace = namespace.as_str().map(|namespace| format!("{namespace}/")).unwrap_or_default();
        format!("/registry/{}/{}/{namespace}{}", self.group, self.plural, name.as_str().unwrap())
    }
}

impl ApiServerVariant {
    /// Starts a new API server of this variant and returns an admin client.
    pub(crate) async fn admin(self, clock: Clock) -> kube::Client {
        self.client(clock, Vec::new()).await.0
    }

    /// Starts a new API server and returns an admin client, plus the controllers' clients if the server has RBAC.
    async fn client(
        self,
        clock: Clock,
        stored: Vec<PreloadedObject>,
    ) -> (kube::Client, Option<ControllerClients>) {
        match self {
            Self::Fake => {
                let fake = FakeApiServer::new(clock);
                for preloaded in stored {
                    fake.seed(preloaded.plural, preloaded.object);
                }
                (fake.client(), None)
            }
            Self::Real | Self::Recent => {
                let mut config = kube_api::Config {
                    clock: kube_api::Clock::starting_at(clock.now()),
                    seed: Some(1),
                    advertise_address: [192, 0, 2, 1].into(),
                    service_account_key: Some(
                        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem(),
                    ),
                    ..kube_api::Config::default()
                };
                // The renewals of that Lease would count as writes of the controllers.
                config.feature_gates.set("APIServerIdentity", false).unwrap();
                let store = Arc::new(kube_store::MemoryStore::new());
                for object in stored {
                    store.put(object.key(), object.object.to_string()).await.unwrap();
                }
                let level = if matches!(self, Self::Recent) { Level::V1_37 } else { Level::V1_35 };
                let builder = kube_api::ApiServer::builder(store).config(config).level(level);
                let server = builder.authorization([AuthorizationMode::Rbac]).build().await.unwrap();
                let admin = kube::Client::new(server.as_user(kube_api::User::admin()), "default");
                (admin, Some(ControllerClients::new(server)))
            }
        }
    }
}

/// Generates two tests per scenario: one against the fake API server and one against the real one.
macro_rules! on_both {
    ($($scenario:ident),* $(,)?) => {$(
        mod $scenario {
            use crate::cluster::ApiServerVariant;

            #[tokio::test(start_paused = true)]
            async fn on_fake_api_server() {
                super::$scenario(ApiServerVariant::Fake).await;
            }

            #[tokio::test(start_paused = true)]
            async fn on_real_api_server() {
                super::$scenario(ApiServerVariant::Real).await;
            }
        }
    )*};
}
pub(crate) use on_both;

pub(crate) struct TestCluster {
    pub(crate) client: kube::Client,
    pub(crate) clock: Clock,
    /// The capacity of each controller's work queue.
    pub(crate) queue_capacity: usize,
    /// The fake external systems used by the controllers that [`EXTERNAL_CONTROLLERS`] selects.
    pub(crate) outside: FakeCloudAndVolumes,
    accounts: Option<ControllerClients>,
    shutdown: CancellationToken,
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        self.shutdown.cancel();
        if let Some(accounts) = self.accounts.as_ref().filter(|_| !std::thread::panicking()) {
            assert_eq!(accounts.denied(), Vec::<String>::new(), "every controller may do its work");
        }
    }
}

impl TestCluster {
    /// Starts a cluster with the named controllers.
    pub(crate) async fn start(server: ApiServerVariant, controllers: &[&str]) -> Self {
        Self::start_seeded(server, Vec::new(), controllers).await
    }

    /// Starts a cluster whose store is pre-populated with `stored`.
    pub(crate) async fn start_seeded(
        server: ApiServerVariant,
        stored: Vec<PreloadedObject>,
        controllers: &[&str],
    ) -> Self {
        let clock = Clock::anchored("2026-01-01T00:00:00Z".parse().unwrap());
        let (client, accounts) = server.client(clock, stored).await;
        Self::with_client(client, accounts, clock, controllers).await
    }

    /// Starts a cluster with all controllers on a fake API server that hides `groups` until the test reveals them.
    pub(crate) async fn start_without(groups: &[&'static str]) -> (Self, FakeApiServer) {
        let clock = Clock::anchored("2026-01-01T00:00:00Z".parse().unwrap());
        let fake = FakeApiServer::new(clock);
        fake.hide(groups);
        (Self::with_client(fake.client(), None, clock, &["*"]).await, fake)
    }

    pub(crate) async fn with_client(
        client: kube::Client,
        accounts: Option<ControllerClients>,
        clock: Clock,
        controllers: &[&str],
    ) -> Self {
        let mut cluster = Self::idle(client, clock);
        cluster.accounts = accounts;
        let manager =
            cluster.accounts.as_ref().map_or_else(|| cluster.client.clone(), ControllerClients::manager);
        cluster.run_controllers(manager, controllers, cluster.shutdown.clone()).await;
        cluster.create_defaults(controllers).await;
        cluster
    }

    /// Creates a cluster in which no controller is running yet.
    pub(crate) fn idle(client: kube::Client, clock: Clock) -> Self {
        let queue_capacity = Config::default().queue_capacity;
        Self {
            client,
            clock,
            queue_capacity,
            outside: FakeCloudAndVolumes::default(),
            accounts: None,
            shutdown: CancellationToken::new(),
        }
    }

    /// Starts an API server without controllers.
    pub(crate) async fn bare(server: ApiServerVariant) -> Self {
        let clock = Clock::anchored("2026-01-01T00:00:00Z".parse().unwrap());
        Self::idle(server.client(clock, Vec::new()).await.0, clock)
    }

    /// Runs controllers with `client` until `shutdown`. Returns once they are ready or `shutdown` is cancelled.
    pub(crate) async fn run_controllers(
        &self,
        client: kube::Client,
        controllers: &[&str],
        shutdown: CancellationToken,
    ) {
        let config = Config {
            controllers: controllers
                .iter()
                .filter(|name| **name != EXTERNAL_CONTROLLERS)
                .map(|name| (*name).to_owned())
                .collect(),
            root_ca: if controllers.contains(&TRUST_BUNDLE_PUBLISHER) {
                ROOT_CA.clone()
            } else {
                "PEM".into()
            },
            clock: self.clock,
            queue_capacity: self.queue_capacity,
            ..Config::default()
        };
        let mut manager = ControllerManager::new(client, config);
        if let Some(accounts) = self.accounts.clone() {
            manager = manager.acting_as(move |name| accounts.client(name));
        }
        if controllers.contains(&"certificatesigningrequest-signing-controller") {
            manager = manager.signing(identity::authority());
        }
        if controllers.contains(&EXTERNAL_CONTROLLERS) {
            manager = self.outside.attach(manager);
        }
        let mut ready = manager.ready();
        tokio::spawn(manager.run(shutdown.clone()));
        shutdown.run_until_cancelled(ready.wait_for(|ready| *ready)).await;
    }

    /// Runs the controllers that `with` adds to a manager without built-in ones, until the guard is dropped.
    pub(crate) fn run_manager(&self, with: impl FnOnce(ControllerManager) -> ControllerManager) -> DropGuard {
        let config = Config { controllers: Vec::new(), clock: self.clock, ..Config::default() };
        let shutdown = CancellationToken::new();
        tokio::spawn(with(ControllerManager::new(self.client.clone(), config)).run(shutdown.clone()));
        shutdown.drop_guard()
    }

    /// Creates the `default` namespace, and its `default` ServiceAccount unless a controller does.
    pub(crate) async fn create_defaults(&self, controllers: &[&str]) {
        self.namespace("default").await;
        if !controllers.iter().any(|name| matches!(*name, "*" | "serviceaccount-controller")) {
            self.create::<ServiceAccount>(json!({"metadata": {"name": "default"}})).await;
        } else {
            let accounts = self.api::<ServiceAccount>();
            self.wait_until("an account", || async { accounts.get_opt("default").await.unwrap().is_some() })
                .await;
        }
    }

    /// Spawns a fake scheduler and kubelet, which advance every pod by one step per second: bound, ready, and
    /// removed once terminating. The annotation `ends` makes a running pod succeed (`well`), fail (`badly`),
    /// or fail only for an odd completion index (`evenly`). A pod annotated `stuck` never starts.
    pub(crate) fn run_pods(&self) -> tokio::task::AbortHandle {
        let client = self.client.clone();
        let shutdown = self.shutdown.clone();
        let kubelet = tokio::spawn(async move {
            while !shutdown.is_cancelled() {
                tokio::time::sleep(Duration::from_secs(1)).await;
                let pods: Api<Pod> = Api::all(client.clone());
                for pod in pods.list_metadata(&ListParams::default()).await.unwrap() {
                    advance_pod(&client, &Key::of(&pod)).await;
                }
            }
        });
        kubelet.abort_handle()
    }

    pub(crate) async fn namespace(&self, name: &str) {
        let namespaces: Api<Namespace> = Api::all(self.client.clone());
        let namespace: Namespace =
            from(json!({"metadata": {"name": name}, "spec": {"finalizers": ["kubernetes"]}}));
        // The real API server creates some namespaces itself, so this one may already exist.
        let _ = namespaces.create(&PostParams::default(), &namespace).await;
    }

    pub(crate) async fn create_node(&self, name: &str) {
        let ready = json!({"type": "Ready", "status": "True", "lastHeartbeatTime": "2026-01-01T00:00:00Z"});
        let nodes: Api<Node> = Api::all(self.client.clone());
        nodes.create(&PostParams::default(), &from(json!({"metadata": {"name": name}}))).await.unwrap();
        let status = json!({"status": {"conditions": [ready]}});
        nodes.patch_status(name, &PatchParams::default(), &Patch::Merge(status)).await.unwrap();
        let lease = from(json!({"metadata": {"name": name}, "spec": {"holderIdentity": name}}));
        self.leases().create(&PostParams::default(), &lease).await.unwrap();
    }

    pub(crate) fn leases(&self) -> Api<Lease> {
        Api::namespaced(self.client.clone(), "kube-node-lease")
    }

    /// Renews a node's Lease every ten seconds.
    pub(crate) fn keep_node_alive(&self, name: &'static str) {
        let leases = self.leases();
        let clock = self.clock;
        let shutdown = self.shutdown.clone();
        tokio::spawn(async move {
            while !shutdown.is_cancelled() {
                let renew = json!({"spec": {"renewTime": MicroTime(clock.now())}});
                leases.patch(name, &PatchParams::default(), &Patch::Merge(renew)).await.unwrap();
                tokio::time::sleep(Duration::from_secs(10)).await;
            }
        });
    }

    pub(crate) fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
    {
        Api::namespaced(self.client.clone(), "default")
    }

    pub(crate) async fn list<K>(&self) -> Vec<K>
    where
        K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
            + Clone
            + DeserializeOwned
            + std::fmt::Debug,
    {
        self.api::<K>().list(&ListParams::default()).await.unwrap().items
    }

    pub(crate) async fn create<K>(&self, object: Value) -> K
    where
        K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
            + Clone
            + DeserializeOwned
            + Serialize
            + std::fmt::Debug,
    {
        self.api::<K>().create(&PostParams::default(), &from(object)).await.unwrap()
    }

    pub(crate) async fn patch_deployment(&self, patch: Value) {
        self.patch("web", patch).await;
    }

    /// Merge-patches a Deployment.
    pub(crate) async fn patch(&self, name: &str, patch: Value) {
        self.api::<Deployment>().patch(name, &PatchParams::default(), &Patch::Merge(patch)).await.unwrap();
    }

    pub(crate) async fn deployment(&self) -> Deployment {
        self.api().get("web").await.unwrap()
    }

    /// Returns the revision and replica count of each ReplicaSet, sorted by revision.
    pub(crate) async fn replica_set_sizes(&self) -> Vec<(String, i32)> {
        let sets: Vec<ReplicaSet> = self.list().await;
        let mut sizes: Vec<(String, i32)> = sets
            .iter()
            .map(|set| {
                let revision =
                    set.metadata.annotations.as_ref().unwrap()["deployment.kubernetes.io/revision"].clone();
                (revision, set.spec.given().unwrap().replicas.unwrap())
            })
            .collect();
        sizes.sort();
        sizes
    }

    pub(crate) async fn events(&self) -> Vec<String> {
        let events: Vec<Event> = self.list().await;
        let describe = |event: &Event| {
            format!("{} {}", event.reason.as_deref().unwrap_or(""), event.message.as_deref().unwrap_or(""))
        };
        events.iter().map(describe).collect()
    }

    /// Polls a condition in paused tokio time, and panics if it does not hold within ten minutes.
    pub(crate) async fn wait_until<F: Future<Output = bool>>(
        &self,
        description: &str,
        mut condition: impl FnMut() -> F,
    ) {
        for _ in 0..6000 {
            if condition().await {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("never happened: {description}");
    }
}

pub(crate) fn from<K: DeserializeOwned>(value: Value) -> K {
    serde_json::from_value(value).unwrap()
}

/// Returns the node that a pod's node affinity requires, or `node-1`.
fn target_node(pod: &Pod) -> String {
    let spec = serde_json::to_value(&pod.spec).unwrap();
    let terms = &spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let name = &terms["nodeSelectorTerms"][0]["matchFields"][0]["values"][0];
    name.as_str().unwrap_or("node-1").to_owned()
}

/// Returns the terminal phase that a pod's `ends` annotation asks for, if any.
fn terminal_phase(pod: &Pod) -> Option<&'static str> {
    let annotations = pod.metadata.annotations.as_ref()?;
    let index = || annotations.get("batch.kubernetes.io/job-completion-index")?.parse::<u32>().ok();
    match annotations.get("ends")?.as_str() {
        "well" => Some("Succeeded"),
        "evenly" if index().is_none_or(|index| index % 2 == 0) => Some("Succeeded"),
        _ => Some("Failed"),
    }
}

/// Advances a pod by one step, as the scheduler or the kubelet would.
pub(crate) async fn advance_pod(client: &kube::Client, Key { namespace, name }: &Key) {
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    // Skip pods that were deleted or cannot be decoded.
    let Ok(pod) = pods.get(name).await else { return };
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Pending");
    let patch_status = async |status: Value| {
        let _ =
            pods.patch_status(name, &PatchParams::default(), &Patch::Merge(json!({"status": status}))).await;
    };
    if matches!(phase, "Succeeded" | "Failed") && pod.metadata.deletion_timestamp.is_none() {
        return;
    }
    if pod.metadata.deletion_timestamp.is_some() {
        if phase == "Running" && pod.metadata.finalizers.is_some() {
            patch_status(json!({"phase": "Failed"})).await;
        }
        let _ = pods.delete(name, &DeleteParams::default().grace_period(0)).await;
    } else if pod.spec.as_ref().is_none_or(|spec| spec.node_name.is_none()) {
        let node = json!({"apiVersion": "v1", "kind": "Node", "name": target_node(&pod)});
        let binding =
            json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name}, "target": node});
        let _ = pods.create_subresource::<_, Value>("binding", name, &PostParams::default(), &binding).await;
    } else if pod.metadata.annotations.as_ref().is_some_and(|annotations| annotations.contains_key("stuck")) {
        // Simulates an image that cannot be pulled.
    } else if phase != "Running" {
        let serial: u32 =
            pod.metadata.uid.as_deref().unwrap_or("").trim_start_matches("uid-").parse().unwrap_or(1);
        let ip = format!("10.0.{}.{}", serial / 250, serial % 250 + 1);
        let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        patch_status(json!({"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}], "conditions": [ready]}))
            .await;
    } else if let Some(end) = terminal_phase(&pod) {
        let ready = json!({"type": "Ready", "status": "False", "lastTransitionTime": pod.metadata.creation_timestamp});
        patch_status(json!({"phase": end, "conditions": [ready]})).await;
    }
}
