//! An operator that uses only kube-rs and no crate of this workspace. It creates an owned ConfigMap for each
//! `Greeting` and updates the `Greeting`'s status.
//!
//! `cargo run --example kube_rs_client -- KUBECONFIG` runs and exercises the operator, then tests exec,
//! port-forward and logs on a pod, and exits.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use futures::{AsyncBufReadExt, StreamExt};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{
    ApiResource, AttachParams, DeleteParams, DynamicObject, GroupVersionKind, Patch, PatchParams, PostParams,
};
use kube::runtime::controller::{Action, Controller};
use kube::runtime::finalizer::{Error, Event, finalizer};
use kube::runtime::wait::{await_condition, conditions};
use kube::runtime::watcher;
use kube::{Api, Client, ResourceExt};
use kube_cluster::cli::{Failure, client, roles};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const GROUP: &str = "kube-rs.example.com";
const TIMEOUT: Duration = Duration::from_secs(50);

#[derive(Parser)]
struct OperatorFlags {
    /// Path to the kubeconfig file.
    kubeconfig: PathBuf,
}

fn greeting_resource() -> ApiResource {
    ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(GROUP, "v1", "Greeting"), "greetings")
}

fn apply_params() -> PatchParams {
    PatchParams::apply("kube-rs-operator").force()
}

async fn install_crd(client: &Client) -> Result<(), Failure> {
    let object_schema = |name: &str| json!({"type": "object", "properties": {name: {"type": "string"}}});
    let schema = json!({"type": "object", "properties": {"spec": object_schema("to"), "status": object_schema("said")}});
    let crd = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": format!("greetings.{GROUP}")},
        "spec": {
            "group": GROUP, "scope": "Namespaced", "names": {"plural": "greetings", "singular": "greeting", "kind": "Greeting"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}, "subresources": {"status": {}}}],
        },
    });
    let crds = Api::<CustomResourceDefinition>::all(client.clone());
    let name = format!("greetings.{GROUP}");
    crds.patch(&name, &apply_params(), &Patch::Apply(crd)).await?;
    await_condition(crds, &name, conditions::is_crd_established()).await?;
    Ok(())
}

/// The finalizer's cleanup step: creates a marker ConfigMap in the namespace of the deleted `Greeting`.
async fn cleanup_greeting(greeting: &DynamicObject, maps: &Api<ConfigMap>) -> kube::Result<Action> {
    let name = format!("{}-is-gone", greeting.name_any());
    let marker = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
    maps.patch(&name, &apply_params(), &Patch::Apply(marker)).await?;
    Ok(Action::await_change())
}

/// Applies the ConfigMap that a `Greeting` owns, and updates the `Greeting`'s status.
async fn apply_greeting(
    greeting: &DynamicObject,
    greetings: &Api<DynamicObject>,
    maps: &Api<ConfigMap>,
) -> kube::Result<Action> {
    let name = greeting.name_any();
    let to = greeting.data["spec"]["to"].as_str().unwrap_or("nobody");
    let version = format!("{GROUP}/v1");
    let owner = json!({"apiVersion": version, "kind": "Greeting", "name": name, "uid": greeting.uid(), "controller": true});
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "ownerReferences": [owner]},
        "data": {"text": format!("Hello {to}")}});
    maps.patch(&name, &apply_params(), &Patch::Apply(map)).await?;
    let status = json!({"apiVersion": version, "kind": "Greeting", "status": {"said": to}});
    greetings.patch_status(&name, &apply_params(), &Patch::Apply(status)).await?;
    Ok(Action::await_change())
}

async fn reconcile(greeting: Arc<DynamicObject>, client: Arc<Client>) -> Result<Action, Error<kube::Error>> {
    let namespace = greeting.namespace().unwrap_or_default();
    let greetings =
        Api::<DynamicObject>::namespaced_with((*client).clone(), &namespace, &greeting_resource());
    let maps = Api::<ConfigMap>::namespaced((*client).clone(), &namespace);
    let greetings_api = &greetings;
    let maps_api = &maps;
    let handle_event = |event| async move {
        match event {
            Event::Apply(greeting) => apply_greeting(&greeting, greetings_api, maps_api).await,
            Event::Cleanup(greeting) => cleanup_greeting(&greeting, maps_api).await,
        }
    };
    finalizer(&greetings, &format!("{GROUP}/mark"), greeting, handle_event).await
}

/// Waits until the named object exists and satisfies `predicate`.
async fn wait_for<K>(api: &Api<K>, name: &str, predicate: impl Fn(&K) -> bool + Send) -> Result<(), Failure>
where
    K: Clone + std::fmt::Debug + Send + serde::de::DeserializeOwned + kube::Resource + 'static,
{
    let condition = |object: Option<&K>| object.is_some_and(&predicate);
    tokio::time::timeout(TIMEOUT, await_condition(api.clone(), name, condition)).await??;
    Ok(())
}

async fn check_operator(client: &Client) -> Result<(), Failure> {
    let greetings = Api::<DynamicObject>::default_namespaced_with(client.clone(), &greeting_resource());
    let maps = Api::<ConfigMap>::default_namespaced(client.clone());
    let controller = Controller::new_with(greetings.clone(), watcher::Config::default(), greeting_resource())
        .owns(maps.clone(), watcher::Config::default())
        .run(reconcile, |_, _, _| Action::requeue(Duration::from_secs(1)), Arc::new(client.clone()))
        .for_each(|_| std::future::ready(()));
    let controller = tokio::spawn(controller);
    let mut greeting = DynamicObject::new("world", &greeting_resource());
    greeting.data = json!({"spec": {"to": "world"}});
    greetings.create(&PostParams::default(), &greeting).await?;
    let has_text = |text: &'static str| {
        move |map: &ConfigMap| {
            map.data.as_ref().is_some_and(|data| data.get("text").is_some_and(|t| t == text))
        }
    };
    wait_for(&maps, "world", has_text("Hello world")).await?;
    let has_status = |object: &DynamicObject| object.data["status"]["said"] == "world";
    wait_for(&greetings, "world", has_status).await?;
    // The operator reverts changes that other clients make to its ConfigMap.
    let other: Patch<Value> = Patch::Merge(json!({"data": {"text": "Go away"}}));
    maps.patch("world", &PatchParams::default(), &other).await?;
    wait_for(&maps, "world", has_text("Hello world")).await?;
    greetings.delete("world", &DeleteParams::default()).await?;
    wait_for(&maps, "world-is-gone", |_| true).await?;
    controller.abort();
    Ok(())
}

/// Tests exec, port-forward and logs on a pod.
async fn check_pod_streams(client: &Client) -> Result<(), Failure> {
    let pods = Api::<Pod>::default_namespaced(client.clone());
    let container = json!({"name": "c", "image": "localhost/demo"});
    let pod = json!({"metadata": {"name": "kube-rs"}, "spec": {"containers": [container], "terminationGracePeriodSeconds": 0}});
    pods.create(&PostParams::default(), &serde_json::from_value(pod)?).await?;
    tokio::time::timeout(TIMEOUT, await_condition(pods.clone(), "kube-rs", conditions::is_pod_running()))
        .await??;
    let params = AttachParams::default().stdin(true).stderr(false);
    let mut cat = pods.exec("kube-rs", ["cat"], &params).await?;
    let mut stdin = cat.stdin().ok_or("stdin")?;
    let mut stdout = cat.stdout().ok_or("stdout")?;
    stdin.write_all(b"through a pod").await?;
    stdin.shutdown().await?;
    let mut echoed = String::new();
    stdout.read_to_string(&mut echoed).await?;
    cat.join().await?;
    let mut forwarder = pods.portforward("kube-rs", &[8080]).await?;
    let mut port = forwarder.take_stream(8080).ok_or("a port")?;
    port.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    let mut page = String::new();
    port.read_to_string(&mut page).await?;
    let mut log = pods.log_stream("kube-rs", &Default::default()).await?.lines();
    let line = log.next().await.transpose()?;
    pods.delete("kube-rs", &DeleteParams::default()).await?;
    match (echoed.as_str(), page.contains("kube-rs")) {
        ("through a pod", true) => Ok(()),
        _ => Err(format!("a command said {echoed:?}, a port {page:?}, the log begins with {line:?}").into()),
    }
}

fn main() -> ExitCode {
    let flags = OperatorFlags::parse();
    roles::main(|_| async move {
        let client = client::from_kubeconfig(&flags.kubeconfig).await?;
        install_crd(&client).await?;
        check_operator(&client).await?;
        check_pod_streams(&client).await
    })
}
