//! A simulated cluster with the namespace `shop`, and a client that fails on demand and plays a node's trash.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::{Method, Request, Response};
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams};
use kube::client::Body;
use kube::discovery::{Discovery, Scope, verbs};
use kube::{Api, Client, ResourceExt};
use kube_cluster_compose::testing::TestCluster;
use kube_ctrl::localpath::VolumeRecord;
use serde_json::{Value, json};
use tower::BoxError;

use super::super::source::remove_fields;
use crate::{NamespaceContents, NamespaceRestore, NamespaceRestoreReport, Result, SavedObject};

pub(super) struct Shop {
    pub(super) cluster: TestCluster,
    pub(super) proxy: Arc<Mutex<Proxy>>,
}

#[derive(Default)]
pub(super) struct Proxy {
    /// The number of requests that succeed before one loses its response.
    pub(super) fails_after: Option<usize>,
    /// The writes that were no dry run.
    pub(super) writes: usize,
    /// The deleted volumes of `node-1`, since a simulated node keeps none.
    pub(super) trash: Vec<Value>,
    pub(super) is_node_down: bool,
    /// The prefix of the paths that get a 503.
    pub(super) unavailable_path: Option<&'static str>,
}

impl Proxy {
    fn is_unavailable(&self, path: &str) -> bool {
        let is_for_node = path.starts_with("/api/v1/nodes/node-1/proxy");
        (self.is_node_down && is_for_node)
            || self.unavailable_path.is_some_and(|prefix| path.starts_with(prefix))
    }
}

impl Shop {
    pub(super) async fn empty() -> Self {
        let cluster = TestCluster::builder().start().await.unwrap();
        cluster.apply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}").await.unwrap();
        Self { cluster, proxy: Arc::default() }
    }

    /// Adds to `shop.yaml` a Deployment with two revisions, and a custom resource's status and Secret.
    pub(super) async fn full() -> Self {
        let shop = Self::empty().await;
        shop.apply(include_str!("shop.yaml")).await;
        shop.apply(&deployment("web:1")).await;
        shop.apply(&deployment("web:2")).await;

        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("example.com", "v1", "Database"));
        let databases = Api::<DynamicObject>::namespaced_with(shop.cluster.client(), "shop", &resource);
        let status = Patch::Merge(json!({"status": {"id": "db-17"}}));
        let database = databases.patch_status("db", &PatchParams::default(), &status).await.unwrap();

        let owner =
            json!({"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": database.uid()});
        let metadata = json!({"name": "password", "namespace": "shop", "ownerReferences": [owner]});
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"a": "Yg=="}});
        shop.apply(&secret.to_string()).await;
        shop
    }

    pub(super) async fn apply(&self, manifests: &str) {
        self.cluster.apply(manifests).await.unwrap();
        settle().await;
    }

    /// Returns an object, which is named `NAMESPACE/NAME`.
    pub(super) async fn get(&self, api_version: &str, kind: &str, name: &str) -> Value {
        self.cluster.object(api_version, kind, name).get().await.unwrap()
    }

    /// Reads a namespace, as a backup has it.
    pub(super) async fn save(&self, name: &str) -> NamespaceContents {
        let client = self.cluster.client();
        let all = ListParams::default();
        let namespace = Api::<Namespace>::all(client.clone()).get(name).await.unwrap();
        let volumes = Api::<PersistentVolume>::all(client.clone()).list(&all).await.unwrap().items;
        let mut contents = NamespaceContents { namespace, volumes, ..NamespaceContents::default() };

        let discovery = Discovery::new(client.clone()).run_aggregated().await.unwrap();
        for (resource, capabilities) in discovery.groups().flat_map(|group| group.recommended_resources()) {
            if capabilities.scope == Scope::Namespaced && capabilities.supports_operation(verbs::WATCH) {
                let api = Api::<DynamicObject>::namespaced_with(client.clone(), name, &resource);
                for object in api.list(&all).await.unwrap() {
                    contents.objects.push(SavedObject { resource: resource.clone(), object });
                }
            }
        }
        contents
    }

    /// Begins the deletion of `shop`, and puts its local volumes into the trash.
    pub(super) async fn delete(&self, saved: &NamespaceContents) {
        self.cluster.object("v1", "Namespace", "shop").delete().await.unwrap();

        let time = "2026-01-01T00:00:00Z";
        for volume in &saved.volumes {
            if let Some(local) = volume.spec.as_ref().and_then(|spec| spec.local.as_ref()) {
                self.proxy.lock().unwrap().trash.push(json!({
                    "name": volume.name_any(), "path": local.path, "data": "/trash",
                    "deletedAt": time, "expiresAt": time, "record": VolumeRecord::of(volume),
                }));
            }
        }
    }

    pub(super) fn restorer(&self) -> NamespaceRestore {
        let (client, proxy) = (self.cluster.client(), self.proxy.clone());
        let service = tower::service_fn(move |request| forward(client.clone(), proxy.clone(), request));
        NamespaceRestore::new(Client::new(service, "default"))
    }

    pub(super) async fn restore(&self, saved: &NamespaceContents) -> Result<NamespaceRestoreReport> {
        let result = self.restorer().run(saved, &|_| ()).await;
        settle().await;
        result
    }

    /// Returns what a restore must preserve of each object of `shop`.
    pub(super) async fn state(&self) -> BTreeMap<String, Value> {
        let contents = self.save("shop").await;
        let titles = contents.objects.iter().map(|saved| (saved.object.uid().unwrap(), title(saved)));
        let titles = BTreeMap::from_iter(titles);

        let mut state = BTreeMap::from([("Namespace".to_owned(), json!(contents.namespace.labels()))]);
        for saved in &contents.objects {
            match saved.resource.kind.as_str() {
                "Event" | "Endpoints" | "EndpointSlice" => {}
                "Pod" if saved.object.labels().contains_key("job-name") => {}
                "Pod" => {
                    let name = saved.object.metadata.generate_name.clone().unwrap_or_else(|| title(saved));
                    let phases = state.entry(name).or_insert(json!([])).as_array_mut().unwrap();
                    phases.push(saved.object.data["status"]["phase"].clone());
                }
                _ => state.extend([(title(saved), essence(saved, &titles))]),
            }
        }
        state
    }
}

pub(super) fn deployment(image: &str) -> String {
    let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "web", "image": image}]}});
    let spec = json!({"replicas": 2, "selector": {"matchLabels": {"app": "web"}}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "shop"}, "spec": spec})
        .to_string()
}

/// Lets the controllers act, in paused time.
pub(super) async fn settle() {
    tokio::time::sleep(Duration::from_secs(15)).await;
}

fn title(saved: &SavedObject) -> String {
    format!("{} {}", saved.resource.kind, saved.object.name_any())
}

/// Returns an object without what may change, and with its owners' titles in place of their UIDs.
fn essence(saved: &SavedObject, titles: &BTreeMap<String, String>) -> Value {
    let object = &saved.object;
    let mut data = object.data.clone();
    match saved.resource.kind.as_str() {
        "Job" => data = json!(data.to_string().replace(&object.uid().unwrap(), "UID")),
        "Database" => {}
        "Secret" => data["data"]["token"] = data["data"]["token"].is_string().into(),
        _ => remove_fields(&mut data, "", &["status"]),
    }

    let owners = object.owner_references().iter().map(|owner| (titles.get(&owner.uid), owner.controller));
    let managers = object.managed_fields().iter().filter(|entry| entry.subresource.is_none());
    let managers = managers.filter(|entry| {
        entry.operation.as_deref() == Some("Apply")
            || entry.manager.as_ref().is_some_and(|name| name.contains("restore"))
    });
    json!({
        "data": data,
        "owners": Vec::from_iter(owners),
        "managers": Vec::from_iter(managers.map(|entry| &entry.manager)),
        "revision": object.annotations().get("deployment.kubernetes.io/revision"),
    })
}

async fn forward(
    client: Client,
    proxy: Arc<Mutex<Proxy>>,
    request: Request<Body>,
) -> Result<Response<Body>, BoxError> {
    let is_dry_run = request.uri().query().is_some_and(|query| query.contains("dryRun=All"));
    if request.method() != Method::GET && !is_dry_run {
        proxy.lock().unwrap().writes += 1;
    }

    if proxy.lock().unwrap().is_unavailable(request.uri().path()) {
        return Ok(Response::builder().status(503).body(Body::from(b"unavailable".to_vec()))?);
    }

    let answer = |value: Value| Response::new(Body::from(value.to_string().into_bytes()));
    let response = match request.uri().path().strip_prefix("/api/v1/nodes") {
        None => client.send(request).await?,
        Some("") => answer(json!({"metadata": {}, "items": [{"metadata": {"name": "node-1"}}]})),
        Some("/node-1/proxy/trash") => answer(json!(proxy.lock().unwrap().trash)),
        Some(path) => {
            proxy.lock().unwrap().trash.retain(|volume| !path.contains(volume["name"].as_str().unwrap()));
            answer(Value::Null)
        }
    };

    let mut proxy = proxy.lock().unwrap();
    let is_lost = proxy.fails_after == Some(0);
    proxy.fails_after = proxy.fails_after.and_then(|count| count.checked_sub(1));
    if is_lost { Err("the response is lost".into()) } else { Ok(response) }
}
