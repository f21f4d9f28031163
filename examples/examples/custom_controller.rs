//! A controller for a custom resource, which runs against any cluster: it keeps a ConfigMap with the page of
//! every `Website`, and reports the page's size in its status.
//!
//! Run `cargo run --example custom_controller -- KUBECONFIG`, and then, for example:
//!
//! ```sh
//! echo '{"apiVersion": "example.com/v1", "kind": "Website", "metadata": {"name": "home"}, "spec": {"text": "Hello"}}' | kubectl apply -f -
//! kubectl get configmap home -o yaml
//! ```
//!
//! A copy needs `kube-ctrl`, `kube`, `k8s-openapi` with a version feature, `serde` with `derive`, and `tokio` with
//! `macros` and `rt-multi-thread`.

use std::borrow::Cow;
use std::error::Error;
use std::sync::Arc;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, ObjectMeta, Patch, PatchParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Resource};
use kube_ctrl::jiff::Timestamp;
use kube_ctrl::runner::{Action, Informer, Key, Plan, Reconcile, Wiring, owned_metadata};
use kube_ctrl::serde_json::json;
use kube_ctrl::tokio_util::sync::CancellationToken;
use kube_ctrl::{Config, ControllerManager};
use serde::{Deserialize, Serialize};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let path = std::env::args_os().nth(1).ok_or("usage: custom_controller KUBECONFIG")?;
    let kubeconfig = Kubeconfig::read_from(path)?;
    let options = KubeConfigOptions::default();
    let client = Client::try_from(kube::Config::from_custom_kubeconfig(kubeconfig, &options).await?)?;
    apply_crd(client.clone()).await?;

    // The cluster already runs the built-in controllers.
    let config = Config { controllers: Vec::new(), ..Config::default() };
    let manager = ControllerManager::new(client, config).with(|informers| WebsiteController(informers.get()));
    Ok(manager.run(CancellationToken::new()).await?)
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

// With kube's `derive` feature, `#[derive(CustomResource)]` on `WebsiteSpec` generates `Website`, its `Resource`
// implementation and its CRD.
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

async fn apply_crd(client: Client) -> kube::Result<()> {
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

    let definitions: Api<CustomResourceDefinition> = Api::all(client);
    let params = PatchParams::apply("custom-controller").force();
    definitions.patch("websites.example.com", &params, &Patch::Apply(definition)).await?;
    Ok(())
}
