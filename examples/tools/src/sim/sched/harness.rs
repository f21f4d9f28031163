//! Runs one of the two compared schedulers as a child process, with its own in-process API server.

use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use kube::Client;
use kube::api::WatchEvent;
use kube_api::{ApiServer, User};
use kube_cluster::cli::Failure;
use kube_cluster_programs::served;
use kube_store::MemoryStore;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::cluster::{InitialObject, RandomCluster};

/// The timeout for the scheduler to process its first pod.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(40);
/// The user that the scheduler authenticates as.
const SCHEDULER_USER: &str = "system:kube-scheduler";
/// The object kinds that the harness can create.
const KINDS: &[&str] = &[
    "Namespace",
    "ServiceAccount",
    "Service",
    "Node",
    "Pod",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "ReplicaSet",
    "StatefulSet",
    "PodDisruptionBudget",
    "PriorityClass",
    "RuntimeClass",
    "StorageClass",
    "CSIDriver",
    "CSINode",
    "CSIStorageCapacity",
    "ResourceClaim",
    "DeviceClass",
    "ResourceSlice",
];
/// The interval between polls for an expected change.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(15);

/// An in-process API server and the scheduler process connected to it.
#[derive(Debug)]
pub(super) struct SchedulerHarness {
    api: RawApiClient,
    dir: TempDir,
    /// The scheduler's HTTPS port for health checks and metrics.
    port: u16,
    _scheduler: Child,
    _stop: DropGuard,
}

/// An untyped client for the in-process API server that addresses objects by URL path.
#[derive(Clone)]
pub(super) struct RawApiClient(Client);

impl std::fmt::Debug for RawApiClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Objects")
    }
}

impl RawApiClient {
    pub(super) async fn get(&self, path: &str) -> Result<Option<Value>, Failure> {
        let response = self.send("GET", path, "application/json", &Value::Null).await;
        match response {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
            response => Ok(Some(response?)),
        }
    }

    /// Lists the objects at a collection path.
    pub(super) async fn list(&self, path: &str) -> Result<Vec<Value>, Failure> {
        let list = self.get(path).await?.unwrap_or_default();
        Ok(list["items"].as_array().cloned().unwrap_or_default())
    }

    /// Watches a pod, starting from its resourceVersion.
    pub(super) async fn watch(
        &self,
        pod: &Value,
    ) -> Result<impl Stream<Item = Result<Value, Failure>> + use<>, Failure> {
        let metadata = &pod["metadata"];
        let text = |field: &str| metadata[field].as_str().unwrap_or_default();
        let namespace = text("namespace");
        let name = text("name");
        let version = text("resourceVersion");
        let path = format!(
            "/api/v1/namespaces/{namespace}/pods?watch=true&fieldSelector=metadata.name%3D{name}&resourceVersion={version}"
        );
        let request = http::Request::builder().uri(path).body(Vec::new())?;
        let changes = self.0.request_events::<Value>(request).await?;
        Ok(changes.map(|change| match change? {
            WatchEvent::Added(object) | WatchEvent::Modified(object) => Ok(object),
            _ => Err("the pod is gone".into()),
        }))
    }

    /// Creates an object and returns the stored version.
    pub(super) async fn create(&self, path: &str, object: &Value) -> Result<Value, Failure> {
        let mut body = object.clone();
        let version = path.trim_start_matches("/api/").trim_start_matches("/apis/").split('/');
        let version: Vec<_> = version.take(if path.starts_with("/apis/") { 2 } else { 1 }).collect();
        let plural = path.rsplit('/').next().unwrap_or_default();
        let kind = KINDS.iter().find(|kind| plural_of(kind) == plural);
        body["apiVersion"] = version.join("/").into();
        body["kind"] = kind.copied().unwrap_or_default().into();
        let response = self.send("POST", path, "application/json", &body).await;
        Ok(response.map_err(|error| format!("{path}: {error}: {body}"))?)
    }

    pub(super) async fn merge_patch(&self, path: &str, patch: &Value) -> Result<(), Failure> {
        let response = self.send("PATCH", path, "application/merge-patch+json", patch).await;
        response.map_err(|error| format!("{path}: {error}: {patch}"))?;
        Ok(())
    }

    /// Deletes an object with a zero grace period, ignoring 404.
    pub(super) async fn delete(&self, path: &str) -> Result<(), Failure> {
        match self
            .send("DELETE", &format!("{path}?gracePeriodSeconds=0"), "application/json", &Value::Null)
            .await
        {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            response => Ok(_ = response?),
        }
    }

    async fn send(&self, method: &str, path: &str, content_type: &str, body: &Value) -> kube::Result<Value> {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let request =
            http::Request::builder().method(method).uri(path).header("content-type", content_type).body(body);
        self.0.request(request.map_err(kube::Error::HttpError)?).await
    }

    async fn create_item(&self, item: &InitialObject) -> Result<(), Failure> {
        self.create(&item.path, &item.object).await?;
        let path = format!("{}/{}", item.path, item.object["metadata"]["name"].as_str().unwrap_or_default());
        if let Some(spec) = &item.spec {
            self.merge_patch(&path, &json!({"spec": spec})).await?;
        }
        if let Some(status) = &item.status {
            self.merge_patch(&format!("{path}/status"), &json!({"status": status})).await?;
        }
        Ok(())
    }
}

/// Returns the plural resource name of a kind.
fn plural_of(kind: &str) -> String {
    let kind = kind.to_lowercase();
    match kind.strip_suffix('y') {
        Some(stem) => format!("{stem}ies"),
        None if kind.ends_with('s') => format!("{kind}es"),
        None => format!("{kind}s"),
    }
}

impl SchedulerHarness {
    /// Creates the generated cluster's objects, starts the scheduler, and waits until it processes pods.
    pub(super) async fn new(binary: &Path, cluster: &RandomCluster) -> Result<Self, Failure> {
        let dir = tempfile::tempdir()?;
        let stop = CancellationToken::new();
        let server = ApiServer::builder(Arc::new(MemoryStore::new())).build().await?;
        let api = RawApiClient(Client::new(server.as_component(User::admin()), "default"));
        for item in &cluster.items {
            api.create_item(item).await?;
        }
        let _stop = stop.clone().drop_guard();
        let kubeconfig = served::to_user(SCHEDULER_USER, &server, dir.path(), stop).await?;
        let settings = json!({"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration",
            "clientConnection": {"kubeconfig": kubeconfig, "qps": 10000, "burst": 10000, "contentType": "application/json"},
            "leaderElection": {"leaderElect": false}, "percentageOfNodesToScore": 100, "profiles": cluster.profiles});
        let config = dir.path().join("config");
        std::fs::write(&config, settings.to_string())?;
        // If another process takes this port before the scheduler binds it, the run for this seed fails.
        let port = TcpListener::bind("127.0.0.1:0").await?.local_addr()?.port();
        let scheduler = spawn_scheduler(binary, &config, port, &dir.path().join("log"))?;
        let harness = Self { api, dir, port, _scheduler: scheduler, _stop };
        harness
            .wait_ready()
            .await
            .map_err(|error| format!("{}: {error}: {}", binary.display(), harness.log()))?;
        Ok(harness)
    }

    pub(super) fn api(&self) -> &RawApiClient {
        &self.api
    }

    /// Sends a GET to the scheduler's HTTPS port and returns the status code and body.
    pub(super) async fn http_get(&self, path: &str) -> Result<(u16, String), Failure> {
        let mut config = kube::Config::new(format!("https://127.0.0.1:{}", self.port).parse()?);
        config.accept_invalid_certs = true;
        let request = http::Request::builder().uri(path).body(kube::client::Body::empty())?;
        let response = Client::try_from(config)?.send(request).await?;
        let status = response.status().as_u16();
        let body = response.into_body().collect_bytes().await?;
        Ok((status, String::from_utf8_lossy(&body).into_owned()))
    }

    /// Returns the scheduler's log output so far.
    pub(super) fn log(&self) -> String {
        std::fs::read(self.dir.path().join("log"))
            .map_or_else(|_| String::new(), |log| String::from_utf8_lossy(&log).into_owned())
    }

    /// Waits until the scheduler has set a condition on an unschedulable probe pod.
    async fn wait_ready(&self) -> Result<(), Failure> {
        let spec = json!({"nodeSelector": {"no": "node"}, "automountServiceAccountToken": false, "terminationGracePeriodSeconds": 0,
            "containers": [{"name": "c", "image": "i"}]});
        let path = "/api/v1/namespaces/n0/pods";
        self.api.create(path, &json!({"metadata": {"name": "probe"}, "spec": spec})).await?;
        let path = format!("{path}/probe");
        let start = Instant::now();
        while self.api.get(&path).await?.is_none_or(|pod| pod["status"]["conditions"].is_null()) {
            if start.elapsed() > STARTUP_TIMEOUT {
                return Err("looks at no pod".into());
            }
            sleep(POLL_INTERVAL).await;
        }
        self.api.delete(&path).await
    }
}

/// Spawns a scheduler that logs its plugin scores. The process is killed on drop.
fn spawn_scheduler(binary: &Path, config: &Path, port: u16, log: &Path) -> Result<Child, Failure> {
    let mut command = Command::new(binary);
    command.arg("--config").arg(config).args(["--bind-address=127.0.0.1", "--vmodule=schedule_one=10"]);
    command.arg(format!("--secure-port={port}")).arg("--authorization-always-allow-paths=/*");
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(log)?).kill_on_drop(true);
    Ok(command.spawn().map_err(|error| format!("{}: {error}", binary.display()))?)
}
