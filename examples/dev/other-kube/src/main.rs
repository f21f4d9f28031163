//! Tests an operator that uses kube 4 with a `TestCluster`, which uses a later major version.

use futures::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, CustomResource, CustomResourceExt, Resource, ResourceExt};
use kube_cluster::TestCluster;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, CustomResource, Deserialize, JsonSchema, Serialize)]
#[kube(group = "example.com", version = "v1", kind = "Website", namespaced)]
struct WebsiteSpec {
    text: String,
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> kube_cluster::Result<()> {
    let cluster = TestCluster::builder().install(&Website::crd()).start().await?;
    cluster.spawn(operator(Client::new(cluster.service(), "default")));

    let site = cluster.apply_object(&Website::new("home", WebsiteSpec { text: "Hello".into() })).await?;
    let page = cluster.object_of::<ConfigMap>("home");
    page.wait_for(|page| page.data.as_ref().is_some_and(|data| data["index.html"] == "Hello")).await?;
    assert_eq!(site.get().await?.spec.text, "Hello");

    site.delete().await?;
    page.wait_deleted().await
}

/// Keeps a ConfigMap with the text of each Website.
async fn operator(client: Client) {
    let pages = Api::<ConfigMap>::default_namespaced(client.clone());
    let sites = Api::<Website>::default_namespaced(client);
    let mut changes = watcher(sites, Default::default()).applied_objects().boxed();

    while let Some(site) = changes.next().await {
        let site = site.expect("the test injects no faults");
        let data = [("index.html".to_owned(), site.spec.text.clone())];
        let mut page = ConfigMap { data: Some(data.into()), ..ConfigMap::default() };
        page.owner_references_mut().extend(site.controller_owner_ref(&()));

        let params = PatchParams::apply("website-operator");
        pages.patch(&site.name_any(), &params, &Patch::Apply(page)).await.expect("the page is valid");
    }
}
