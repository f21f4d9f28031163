//! Tests the front page's controller: a custom resource that owns a ConfigMap.

use super::cluster::{ApiServerVariant, TestCluster, from};
use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, DeleteParams, ObjectMeta, Patch, PatchParams, PostParams};
use kube::{Resource, ResourceExt};
use kube_ctrl::runner::{
    Action, Informer, Key, Object, Plan, Reconcile, Wiring, controller_of, owned_metadata,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

/// Like a derived `CustomResource`, it has no `PartialEq` or `Default`. It also omits `apiVersion` and `kind`.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Website {
    metadata: ObjectMeta,
    spec: WebsiteSpec,
    status: Option<WebsiteStatus>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct WebsiteSpec {
    text: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct WebsiteStatus {
    bytes: usize,
}

impl Resource for Website {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind((): &()) -> Cow<'_, str> {
        "Website".into()
    }

    fn group((): &()) -> Cow<'_, str> {
        "example.com".into()
    }

    fn version((): &()) -> Cow<'_, str> {
        "v1".into()
    }

    fn plural((): &()) -> Cow<'_, str> {
        "websites".into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

struct WebsiteController(Informer<Website>);

impl Reconcile for WebsiteController {
    type View = Arc<Website>;

    fn name(&self) -> &'static str {
        "website-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Website>();
        wiring.owns::<Website, ConfigMap>();
    }

    async fn observe(&self, key: &Key) -> kube_ctrl::Result<Option<Arc<Website>>> {
        Ok(self.0.get(key).filter(|site| site.metadata.deletion_timestamp.is_none()))
    }

    fn plan(&self, site: &Arc<Website>, _: Timestamp) -> Plan {
        let mut site = Website::clone(site);
        let html = format!("<p>{}</p>", site.spec.text);
        site.status = Some(WebsiteStatus { bytes: html.len() });

        let data = Some([("index.html".into(), html)].into());
        let page = ConfigMap { metadata: owned_metadata(&site), data, ..ConfigMap::default() };
        Plan::of(vec![Action::Apply(page.into()), Action::ApplyStatus(site.into())])
    }
}

/// Starts a cluster that has the `Website` named `home`.
async fn cluster_with_website() -> TestCluster {
    let spec = json!({"type": "object", "properties": {"text": {"type": "string"}}, "required": ["text"]});
    let status = json!({"type": "object", "properties": {"bytes": {"type": "integer"}}});
    let schema =
        json!({"type": "object", "properties": {"spec": spec, "status": status}, "required": ["spec"]});
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "websites.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced", "names": {"plural": "websites", "kind": "Website"},
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": schema}, "subresources": {"status": {}},
            }],
        },
    });

    let cluster = TestCluster::start(ApiServerVariant::Real, &[]).await;
    let definitions: Api<CustomResourceDefinition> = Api::all(cluster.client.clone());
    definitions.create(&PostParams::default(), &from(definition)).await.unwrap();

    let sites = cluster.api::<Website>();
    let site = json!({"apiVersion": "example.com/v1", "kind": "Website", "spec": {"text": "Hello"}});
    let params = PatchParams::apply("user");
    let site = Patch::Apply(site);
    cluster.wait_until("a Website", || async { sites.patch("home", &params, &site).await.is_ok() }).await;
    cluster
}

async fn wait_for_page(cluster: &TestCluster, data: Value) -> ConfigMap {
    let page = || async { cluster.api::<ConfigMap>().get_opt("home").await.unwrap() };
    let has_data = || async { page().await.is_some_and(|page| json!(page.data) == data) };
    cluster.wait_until(&data.to_string(), has_data).await;
    page().await.unwrap()
}

async fn wait_for_status(cluster: &TestCluster, bytes: usize) -> Website {
    let site = || async { cluster.api::<Website>().get("home").await.unwrap() };
    let has_status = || async { site().await.status.is_some_and(|status| status.bytes == bytes) };
    cluster.wait_until("the status", has_status).await;
    site().await
}

#[tokio::test(start_paused = true)]
async fn custom_resource_controller_applies_config_map_and_status() {
    let cluster = cluster_with_website().await;
    let _stop = cluster.run_manager(|manager| manager.with(|informers| WebsiteController(informers.get())));

    let page = wait_for_page(&cluster, json!({"index.html": "<p>Hello</p>"})).await;
    let site = wait_for_status(&cluster, 12).await;
    assert_eq!(Some(controller_of(&page).unwrap().uid.clone()), site.uid());
    for (object, subresource) in [(page.meta(), None), (site.meta(), Some("status"))] {
        let mut entries = object.managed_fields.iter().flatten();
        let own = entries.find(|entry| entry.manager.as_deref() == Some("website-controller")).unwrap();
        assert_eq!((own.operation.as_deref(), own.subresource.as_deref()), (Some("Apply"), subresource));
    }

    // An apply that changes nothing causes no further write.
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(wait_for_status(&cluster, 12).await.resource_version(), site.resource_version());

    let change = Patch::Merge(json!({"spec": {"text": "Hi"}}));
    cluster.api::<Website>().patch("home", &PatchParams::default(), &change).await.unwrap();
    wait_for_page(&cluster, json!({"index.html": "<p>Hi</p>"})).await;
    wait_for_status(&cluster, 9).await;
}

#[tokio::test(start_paused = true)]
async fn owned_config_map_is_restored_and_keeps_fields_of_other_managers() {
    let cluster = cluster_with_website().await;
    let _stop = cluster.run_manager(|manager| manager.with(|informers| WebsiteController(informers.get())));
    wait_for_status(&cluster, 12).await;
    tokio::time::sleep(Duration::from_secs(60)).await;

    let pages = cluster.api::<ConfigMap>();
    let change = Patch::Merge(json!({"data": {"index.html": "edited", "robots.txt": ""}}));
    pages.patch("home", &PatchParams::default(), &change).await.unwrap();
    wait_for_page(&cluster, json!({"index.html": "<p>Hello</p>", "robots.txt": ""})).await;

    pages.delete("home", &DeleteParams::default()).await.unwrap();
    wait_for_page(&cluster, json!({"index.html": "<p>Hello</p>"})).await;
}

#[test]
fn custom_resource_objects_compare_and_downcast() {
    let site = |text: &str| Object::from(from::<Website>(json!({"metadata": {}, "spec": {"text": text}})));
    assert_eq!(site("a"), site("a"));
    assert_ne!(site("a"), site("b"));
    assert_eq!(site("a").get::<Website>().unwrap().spec.text, "a");
    assert_eq!(site("a").get::<Pod>(), None);
    assert!(matches!(Object::from(Pod::default()), Object::Pod(_)));
}
