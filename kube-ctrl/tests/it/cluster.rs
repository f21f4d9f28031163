//! A cluster with running controllers, and pods that start and stop as a node agent would make them.

use super::accounts::Accounts;
use super::fake::Fake;
use super::identity;
use super::outside::{OUTSIDE, Outside};
use super::recent::{PUBLISHER, ROOT_CA};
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
use tokio_util::sync::CancellationToken;

/// Which API server a scenario runs over.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Server {
    Fake,
    Real,
    /// The real one as Kubernetes 1.37.
    Recent,
}

/// An object that a store holds before its server starts, whatever a server would say to it.
pub(crate) struct Stored {
    /// `core` for the one without a name.
    pub(crate) group: &'static str,
    pub(crate) plural: &'static str,
    pub(crate) object: Value,
}

impl Stored {
    /// Where kube-api keeps it.
    fn key(&self) -> String {
        let (name, namespace) = (&self.object["metadata"]["name"], &self.object["metadata"]["namespace"]);
        let namespace = namespace.as_str().map(|namespace| format!("{namespace}/")).unwrap_or_default();
        format!("/registry/{}/{}/{namespace}{}", self.group, self.plural, name.as_str().unwrap())
    }
}

impl Server {
    /// An administrator's client of a new one.
    pub(crate) async fn admin(self, clock: Clock) -> kube::Client {
        self.client(clock, Vec::new()).await.0
    }

    /// An administrator's client, and those of the controllers where the server has accounts.
    async fn client(self, clock: Clock, stored: Vec<Stored>) -> (kube::Client, Option<Accounts>) {
        match self {
            Self::Fake => {
                let fake = Fake::new(clock);
                stored.into_iter().for_each(|stored| fake.hold(stored.plural, stored.object));
                (fake.client(), None)
            }
            Self::Real | Self::Recent => {
                let config = kube_api::Config {
                    clock: kube_api::Clock::starting_at(clock.now()),
                    seed: Some(1),
                    advertise_address: [192, 0, 2, 1].into(),
                    service_account_key: Some(
                        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem(),
                    ),
                    ..kube_api::Config::default()
                };
                let store = Arc::new(kube_store::MemoryStore::new());
                for object in stored {
                    store.put(object.key(), object.object.to_string()).await.unwrap();
                }
                let level = if matches!(self, Self::Recent) { Level::V1_37 } else { Level::V1_35 };
                let builder = kube_api::ApiServer::builder(store).config(config).level(level);
                let server = builder.authorization([AuthorizationMode::Rbac]).build().await.unwrap();
                let admin = kube::Client::new(server.as_user(kube_api::User::admin()), "default");
                (admin, Some(Accounts::new(server)))
            }
        }
    }
}

/// Makes two tests of every scenario: over the fake API and over the real one.
macro_rules! on_both {
    ($($scenario:ident),* $(,)?) => {$(
        mod $scenario {
            use crate::cluster::Server;

            #[tokio::test(start_paused = true)]
            async fn fake() {
                super::$scenario(Server::Fake).await;
            }

            #[tokio::test(start_paused = true)]
            async fn real() {
                super::$scenario(Server::Real).await;
            }
        }
    )*};
}
pub(crate) use on_both;

pub(crate) struct Cluster {
    pub(crate) client: kube::Client,
    pub(crate) clock: Clock,
    /// How many keys may wait in one controller's queue.
    pub(crate) queue_capacity: usize,
    /// What the controllers work on that are named [`OUTSIDE`].
    pub(crate) outside: Outside,
    accounts: Option<Accounts>,
    shutdown: CancellationToken,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.shutdown.cancel();
        if let Some(accounts) = self.accounts.as_ref().filter(|_| !std::thread::panicking()) {
            assert_eq!(accounts.refused(), Vec::<String>::new(), "every controller may do its work");
        }
    }
}

impl Cluster {
    /// A cluster with these controllers.
    pub(crate) async fn start(server: Server, controllers: &[&str]) -> Self {
        Self::start_over(server, Vec::new(), controllers).await
    }

    /// The same, of a server whose store holds something already.
    pub(crate) async fn start_over(server: Server, stored: Vec<Stored>, controllers: &[&str]) -> Self {
        let clock = Clock::anchored("2026-01-01T00:00:00Z".parse().unwrap());
        let (client, accounts) = server.client(clock, stored).await;
        Self::with_client(client, accounts, clock, controllers).await
    }

    /// A cluster with all controllers, whose server lacks these groups until it reveals them.
    pub(crate) async fn start_without(groups: &[&'static str]) -> (Self, Fake) {
        let clock = Clock::anchored("2026-01-01T00:00:00Z".parse().unwrap());
        let fake = Fake::new(clock);
        fake.hide(groups);
        (Self::with_client(fake.client(), None, clock, &["*"]).await, fake)
    }

    pub(crate) async fn with_client(
        client: kube::Client,
        accounts: Option<Accounts>,
        clock: Clock,
        controllers: &[&str],
    ) -> Self {
        let mut cluster = Self::idle(client, clock);
        cluster.accounts = accounts;
        let manager = cluster.accounts.as_ref().map_or_else(|| cluster.client.clone(), Accounts::manager);
        cluster.run_controllers(manager, controllers, cluster.shutdown.clone()).await;
        cluster.furnish(controllers).await;
        cluster
    }

    /// A cluster in which no controller runs yet.
    pub(crate) fn idle(client: kube::Client, clock: Clock) -> Self {
        let queue_capacity = Config::default().queue_capacity;
        Self {
            client,
            clock,
            queue_capacity,
            outside: Outside::default(),
            accounts: None,
            shutdown: CancellationToken::new(),
        }
    }

    /// A server without controllers.
    pub(crate) async fn bare(server: Server) -> Self {
        let clock = Clock::anchored("2026-01-01T00:00:00Z".parse().unwrap());
        Self::idle(server.client(clock, Vec::new()).await.0, clock)
    }

    /// Runs controllers through a client of their own, until `shutdown`; returns when they work, or when that has come.
    pub(crate) async fn run_controllers(
        &self,
        client: kube::Client,
        controllers: &[&str],
        shutdown: CancellationToken,
    ) {
        let config = Config {
            controllers: controllers
                .iter()
                .filter(|name| **name != OUTSIDE)
                .map(|name| (*name).to_owned())
                .collect(),
            root_ca: if controllers.contains(&PUBLISHER) { ROOT_CA.clone() } else { "PEM".into() },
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
        if controllers.contains(&OUTSIDE) {
            manager = self.outside.attach(manager);
        }
        let mut ready = manager.ready();
        tokio::spawn(manager.run(shutdown.clone()));
        shutdown.run_until_cancelled(ready.wait_for(|ready| *ready)).await;
    }

    /// Makes what every cluster has, as far as no controller does.
    pub(crate) async fn furnish(&self, controllers: &[&str]) {
        self.namespace("default").await;
        if !controllers.iter().any(|name| matches!(*name, "*" | "serviceaccount-controller")) {
            self.create::<ServiceAccount>(json!({"metadata": {"name": "default"}})).await;
        } else {
            let accounts = self.api::<ServiceAccount>();
            self.until("an account", || async { accounts.get_opt("default").await.unwrap().is_some() }).await;
        }
    }

    /// Also runs every pod: scheduled and ready after a second, gone a second after its deletion began. One whose annotation `ends` says
    /// `well` or `badly` ends so a second later, and one that says `evenly` ends badly if its index is odd. One that is annotated as `stuck`
    /// never starts.
    pub(crate) fn run_pods(&self) -> tokio::task::AbortHandle {
        let (client, shutdown) = (self.client.clone(), self.shutdown.clone());
        let agent = tokio::spawn(async move {
            while !shutdown.is_cancelled() {
                tokio::time::sleep(Duration::from_secs(1)).await;
                let pods: Api<Pod> = Api::all(client.clone());
                for pod in pods.list_metadata(&ListParams::default()).await.unwrap() {
                    step(&client, &Key::of(&pod)).await;
                }
            }
        });
        agent.abort_handle()
    }

    pub(crate) async fn namespace(&self, name: &str) {
        let namespaces: Api<Namespace> = Api::all(self.client.clone());
        let namespace: Namespace =
            from(json!({"metadata": {"name": name}, "spec": {"finalizers": ["kubernetes"]}}));
        // The real server has some of its own.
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

    /// Renews a node's lease every ten seconds.
    pub(crate) fn keep_alive(&self, name: &'static str) {
        let (leases, clock, shutdown) = (self.leases(), self.clock, self.shutdown.clone());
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

    /// Patches a deployment.
    pub(crate) async fn patch(&self, name: &str, patch: Value) {
        self.api::<Deployment>().patch(name, &PatchParams::default(), &Patch::Merge(patch)).await.unwrap();
    }

    pub(crate) async fn deployment(&self) -> Deployment {
        self.api().get("web").await.unwrap()
    }

    /// The sizes of the deployment's sets, by revision.
    pub(crate) async fn sizes(&self) -> Vec<(String, i32)> {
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
        let told = |event: &Event| {
            format!("{} {}", event.reason.as_deref().unwrap_or(""), event.message.as_deref().unwrap_or(""))
        };
        events.iter().map(told).collect()
    }

    /// Waits, in paused time, until a condition holds; panics after ten minutes of it.
    pub(crate) async fn until<F: Future<Output = bool>>(&self, what: &str, mut holds: impl FnMut() -> F) {
        for _ in 0..6000 {
            if holds().await {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("never happened: {what}");
    }
}

pub(crate) fn from<K: DeserializeOwned>(value: Value) -> K {
    serde_json::from_value(value).unwrap()
}

/// The node that a pod is made for, or the only one.
fn node(pod: &Pod) -> String {
    let spec = serde_json::to_value(&pod.spec).unwrap();
    let terms = &spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let name = &terms["nodeSelectorTerms"][0]["matchFields"][0]["values"][0];
    name.as_str().unwrap_or("node-1").to_owned()
}

/// How a pod ends that runs, if it does.
fn end(pod: &Pod) -> Option<&'static str> {
    let annotations = pod.metadata.annotations.as_ref()?;
    let index = || annotations.get("batch.kubernetes.io/job-completion-index")?.parse::<u32>().ok();
    match annotations.get("ends")?.as_str() {
        "well" => Some("Succeeded"),
        "evenly" if index().is_none_or(|index| index % 2 == 0) => Some("Succeeded"),
        _ => Some("Failed"),
    }
}

/// Does what a node agent would do next for a pod.
pub(crate) async fn step(client: &kube::Client, Key { namespace, name }: &Key) {
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    // One that is gone, or that nobody can read, does not run.
    let Ok(pod) = pods.get(name).await else { return };
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Pending");
    let tell = async |status: Value| {
        let _ =
            pods.patch_status(name, &PatchParams::default(), &Patch::Merge(json!({"status": status}))).await;
    };
    if matches!(phase, "Succeeded" | "Failed") && pod.metadata.deletion_timestamp.is_none() {
        return;
    }
    if pod.metadata.deletion_timestamp.is_some() {
        if phase == "Running" && pod.metadata.finalizers.is_some() {
            tell(json!({"phase": "Failed"})).await;
        }
        let _ = pods.delete(name, &DeleteParams::default().grace_period(0)).await;
    } else if pod.spec.as_ref().is_none_or(|spec| spec.node_name.is_none()) {
        let node = json!({"apiVersion": "v1", "kind": "Node", "name": node(&pod)});
        let binding =
            json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name}, "target": node});
        let _ = pods.create_subresource::<_, Value>("binding", name, &PostParams::default(), &binding).await;
    } else if pod.metadata.annotations.as_ref().is_some_and(|known| known.contains_key("stuck")) {
        // Its image is nowhere to be found.
    } else if phase != "Running" {
        let serial: u32 =
            pod.metadata.uid.as_deref().unwrap_or("").trim_start_matches("uid-").parse().unwrap_or(1);
        let ip = format!("10.0.{}.{}", serial / 250, serial % 250 + 1);
        let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        tell(json!({"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}], "conditions": [ready]})).await;
    } else if let Some(end) = end(&pod) {
        let ready = json!({"type": "Ready", "status": "False", "lastTransitionTime": pod.metadata.creation_timestamp});
        tell(json!({"phase": end, "conditions": [ready]})).await;
    }
}
