use std::sync::Arc;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use kube_api::{ApiServer, User};
use kube_store::MemoryStore;
use tokio::time::Instant;

use crate::measurement::per_second;
use crate::{Failure, Measurement, progress};

const OBJECTS: usize = 5_000;
const WORKERS: usize = 16;

/// Benchmarks create, get, patch, list and delete of 1 KiB ConfigMaps by 16 clients of an in-process API
/// server, without network or disk.
///
/// # Errors
/// Fails if a request fails.
pub(crate) async fn run() -> Result<Vec<Measurement>, Failure> {
    progress::step("ConfigMaps, in process; other workloads need --peer-bin or --store");
    let server = ApiServer::builder(Arc::new(MemoryStore::new())).build().await?;
    let api = Api::default_namespaced(Client::new(server.as_user(User::admin()), "default"));
    let create =
        measure_rate(async |n| Ok(_ = api.create(&PostParams::default(), &object(n)?).await?)).await?;
    let get = measure_rate(async |n| Ok(_ = api.get(&name(n)).await?)).await?;
    let patch = Patch::Merge(serde_json::json!({"data": {"more": "yes"}}));
    let patched =
        measure_rate(async |n| Ok(_ = api.patch(&name(n), &PatchParams::default(), &patch).await?)).await?;
    let started = Instant::now();
    for _ in 0..10 {
        api.list(&ListParams::default()).await?;
    }
    let list = per_second(10, started);
    let delete =
        measure_rate(async |n| Ok(_ = api.delete(&name(n), &DeleteParams::default()).await?)).await?;
    let figures =
        [("create", create), ("get", get), ("patch", patched), ("list-5000", list), ("delete", delete)];
    Ok(figures.map(|(name, rate)| Measurement::rate(name, rate)).into())
}

fn name(n: usize) -> String {
    format!("object-{n}")
}

fn object(n: usize) -> Result<ConfigMap, Failure> {
    Ok(serde_json::from_value(
        serde_json::json!({"metadata": {"name": name(n)}, "data": {"text": "x".repeat(1024)}}),
    )?)
}

/// Runs `operation` on every object and returns the operations per second.
async fn measure_rate<F: AsyncFn(usize) -> Result<(), Failure>>(operation: F) -> Result<f64, Failure> {
    let started = Instant::now();
    let worker = async |worker: usize| {
        for n in (worker..OBJECTS).step_by(WORKERS) {
            operation(n).await?;
        }
        Ok::<_, Failure>(())
    };
    futures::future::try_join_all((0..WORKERS).map(worker)).await?;
    Ok(per_second(OBJECTS, started))
}
