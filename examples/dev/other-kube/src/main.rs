//! Tests an operator that uses kube 4 with a `TestCluster`, which uses a later major version.

use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, Patch, PatchParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use kube_cluster::TestCluster;
use serde_json::json;

const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: web}
spec: {containers: [{name: web, image: web}]}
";

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = TestCluster::builder().start().await?;
    let pods = Api::<Pod>::default_namespaced(Client::new(cluster.service(), "default"));
    cluster.spawn(label_pods(pods.clone()));

    cluster.apply(POD).await?;
    let web = cluster.object("v1", "Pod", "web");
    web.wait_for(|pod| pod["metadata"]["labels"]["seen"] == "true").await?;

    let ready: Pod = serde_json::from_value(web.wait_ready().await?)?;
    pods.delete(&ready.name_any(), &DeleteParams::default()).await?;
    Ok(web.wait_deleted().await?)
}

/// The operator, which labels each new pod.
async fn label_pods(pods: Api<Pod>) {
    let label = Patch::Merge(json!({"metadata": {"labels": {"seen": "true"}}}));
    let config = watcher::Config::default().labels("!seen");
    let mut unlabelled = watcher(pods.clone(), config).applied_objects().boxed();

    while let Some(pod) = unlabelled.next().await {
        let name = pod.expect("the test injects no faults").name_any();
        pods.patch(&name, &PatchParams::default(), &label).await.expect("the pod exists");
    }
}
