//! Benchmarks 1,000 large CRDs in 50 groups, as installed by cloud resource providers.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep};

use super::client::{DISCOVERY, Http1Connection};
use super::programs::{ApiServerBinary, ApiServerProcess};
use crate::store::compare::{OptimizationGoal, Workload};
use crate::store::machine;
use crate::{Failure, progress};

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const COUNT: usize = 1_000;
const CLIENTS: usize = 4;
const GET_ATTEMPTS: usize = 30;
const MEASUREMENTS: [&str; 7] = [
    "install-s",
    "install-cpu-s",
    "discovery-ms",
    "openapi-v3-ms",
    "openapi-v2-ms",
    "first-lists-s",
    "rss-mib",
];

pub(super) struct CrdWorkload;

impl Workload<ApiServerBinary> for CrdWorkload {
    /// All CRD benchmark results. They are measured during setup, because each is a first-time operation and
    /// the server can then stop before it competes for CPU with the other server.
    type Ready = Vec<f64>;

    fn measurements(&self) -> Vec<(String, OptimizationGoal)> {
        MEASUREMENTS.map(|name| (format!("crds-{name}"), OptimizationGoal::Minimize)).into()
    }

    fn pairs(&self, _: usize) -> usize {
        1
    }

    async fn prepare(&self, program: &ApiServerBinary) -> Result<Self::Ready, Failure> {
        let server = ApiServerProcess::start(program).await?;
        let started = Instant::now();
        let cpu = server.cpu()?;
        install(&server).await?;
        let mut figures = vec![started.elapsed().as_secs_f64(), server.cpu()? - cpu];
        let mut connection = server.client.connect().await?;
        let v3 = format!("/openapi/v3/apis/{}/v1", group(0));
        for (path, content) in [("/apis", DISCOVERY), (&v3, "json"), ("/openapi/v2", "json")] {
            let started = Instant::now();
            get(&mut connection, path, content).await?;
            figures.push(started.elapsed().as_secs_f64() * 1e3);
        }
        let started = Instant::now();
        for n in 0..COUNT {
            get(&mut connection, &format!("/apis/{}/v1/things{n}", group(n)), "json").await?;
        }
        figures.extend([started.elapsed().as_secs_f64(), machine::memory(server.pid(), "VmRSS")?]);

        for (name, value) in MEASUREMENTS.iter().zip(&figures) {
            progress::report(format!("crds-{name} {value:.1}"));
        }
        Ok(figures)
    }

    async fn sample(&self, figures: &mut Self::Ready) -> Result<Vec<f64>, Failure> {
        Ok(figures.clone())
    }
}

/// Creates all CRDs and waits until discovery lists them.
async fn install(server: &ApiServerProcess) -> Result<(), Failure> {
    let worker = async |(worker, mut connection): (usize, Http1Connection)| {
        for n in (worker..COUNT).step_by(CLIENTS) {
            progress::set_detail(format!("creating CRD {n} of {COUNT}"));
            connection.call(Method::POST, CRDS, "json", crd(n).to_string()).await?;
        }
        Ok::<_, Failure>(())
    };
    futures::future::try_join_all(
        server.client.connect_many(CLIENTS).await?.into_iter().enumerate().map(worker),
    )
    .await?;
    let mut connection = server.client.connect().await?;
    loop {
        let discovery = get(&mut connection, "/apis", DISCOVERY).await?;
        if std::str::from_utf8(&discovery)?.matches(r#""resource":"things"#).count() == COUNT {
            return Ok(());
        }
        sleep(Duration::from_millis(200)).await;
    }
}

/// Retries failures, because a server may list a CRD in discovery before its OpenAPI document or watch cache is ready.
async fn get(connection: &mut Http1Connection, path: &str, content: &str) -> Result<Bytes, Failure> {
    progress::set_detail(format!("GET {path}"));

    for _ in 1..GET_ATTEMPTS {
        match connection.call(Method::GET, path, content, "").await {
            Ok(body) => return Ok(body),
            Err(error) => progress::print(format!("retrying: {error}")),
        }
        sleep(Duration::from_secs(1)).await;
    }
    connection.call(Method::GET, path, content, "").await
}

fn group(n: usize) -> String {
    format!("service{}.example.com", n % 50)
}

/// Returns a CRD of about 50 KB with 300 documented fields, some with a pattern or a CEL rule.
fn crd(n: usize) -> Value {
    let field = |at: usize| {
        let description =
            format!("Setting {at} of thing {n}. {}", "It is passed on to the provider as it is. ".repeat(2));
        let mut field = json!({"type": "string", "maxLength": 253, "description": description});
        match at {
            0 => field["pattern"] = format!("^[a-z][-a-z0-9]{{0,{}}}$", 30 + n % 30).into(),
            1 => {
                field["x-kubernetes-validations"] =
                    json!([{"rule": "self == oldSelf", "message": "is immutable"}])
            }
            _ => {}
        }
        (format!("setting{at}"), field)
    };
    let object = |properties: Map<String, Value>| json!({"type": "object", "properties": properties});
    let spec =
        object((0..15).map(|at| (format!("part{at}"), object((0..20).map(field).collect()))).collect());
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("things{n}.{}", group(n))},
        "spec": {"group": group(n), "scope": "Namespaced", "names": {"plural": format!("things{n}"), "kind": format!("Thing{n}")},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}})
}
