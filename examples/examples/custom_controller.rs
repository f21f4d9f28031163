//! A custom controller for a CRD, which runs against any cluster: it creates a ConfigMap with the page of
//! every `Website`.
//!
//! Run `cargo run --example custom_controller -- KUBECONFIG`, and then, for example:
//!
//! ```sh
//! echo '{"apiVersion": "example.com/v1", "kind": "Website", "metadata": {"name": "home"}, "spec": {"text": "Hello"}}' | kubectl apply -f -
//! kubectl get configmap home -o yaml
//! ```

use std::borrow::Cow;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use clap::Parser;
use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, ObjectMeta, Patch, PatchParams};
use kube::{Client, Resource};
use kube_cluster::cli::{Failure, client, roles};
use kube_ctrl::runner::{
    Action, Change, Informer, Informers, Key, Kind, Plan, Reconcile, Wiring, controller_of,
    controller_reference,
};
use kube_ctrl::{Config, ControllerManager};
use serde::{Deserialize, Serialize};
use serde_json::json;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Website {
    metadata: ObjectMeta,
    spec: WebsiteSpec,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct WebsiteSpec {
    text: String,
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

impl Kind for Website {
    fn api(client: Client, namespace: &str) -> Api<Self> {
        Api::namespaced(client, namespace)
    }
}

/// The `Website` controller and the informers that it reads.
struct WebsiteController {
    sites: Informer<Website>,
    pages: Informer<ConfigMap>,
}

/// The observed state for one reconcile: a `Website` and its ConfigMap, if that exists.
struct WebsiteReconcileInput {
    site: Arc<Website>,
    page: Option<Arc<ConfigMap>>,
}

impl WebsiteController {
    fn new(informers: &Arc<Informers>) -> Self {
        Self { sites: informers.get(), pages: informers.get() }
    }
}

/// Maps a changed ConfigMap to the key of the `Website` that owns it.
fn owner_key(change: &Change<ConfigMap>) -> Vec<Key> {
    let owner = change.latest().and_then(|page| {
        let owner = controller_of(page.as_ref()).filter(|owner| owner.kind == "Website")?;
        Some(Key::new(page.metadata.namespace.clone()?, &owner.name))
    });
    owner.into_iter().collect()
}

fn desired_config_map(site: &Website) -> ConfigMap {
    let metadata = ObjectMeta {
        name: site.metadata.name.clone(),
        namespace: site.metadata.namespace.clone(),
        owner_references: Some(vec![controller_reference(site)]),
        ..ObjectMeta::default()
    };
    let html = format!("<p>{}</p>", site.spec.text);
    ConfigMap { metadata, data: Some([("index.html".into(), html)].into()), ..ConfigMap::default() }
}

impl Reconcile for WebsiteController {
    type View = WebsiteReconcileInput;

    fn name(&self) -> &'static str {
        "website-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Website>();
        wiring.watch::<ConfigMap>(owner_key);
    }

    async fn observe(&self, key: &Key) -> kube_ctrl::Result<Option<WebsiteReconcileInput>> {
        Ok(self.sites.get(key).map(|site| WebsiteReconcileInput { site, page: self.pages.get(key) }))
    }

    fn plan(&self, view: &WebsiteReconcileInput, _: Timestamp) -> Plan {
        let desired = desired_config_map(&view.site);
        Plan::of(match &view.page {
            None => vec![Action::Create(desired.into(), None)],
            Some(page) if page.data == desired.data => Vec::new(),
            Some(page) => {
                vec![Action::Update(ConfigMap { data: desired.data, ..page.as_ref().clone() }.into())]
            }
        })
    }
}

/// Applies the `Website` CRD.
async fn apply_crd(client: Client) -> Result<(), Failure> {
    let text = json!({"type": "object", "properties": {"text": {"type": "string"}}, "required": ["text"]});
    let schema = json!({"type": "object", "properties": {"spec": text}, "required": ["spec"]});
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "websites.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced",
            "names": {"plural": "websites", "singular": "website", "kind": "Website"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
        },
    });

    let definitions: Api<CustomResourceDefinition> = Api::all(client);
    let params = PatchParams::apply("custom-controller").force();
    definitions.patch("websites.example.com", &params, &Patch::Apply(definition)).await?;
    Ok(())
}

/// Run a controller that creates a ConfigMap with the page of every Website.
#[derive(Parser)]
struct ControllerFlags {
    /// Path to the kubeconfig file.
    kubeconfig: PathBuf,
}

fn main() -> ExitCode {
    let flags = ControllerFlags::parse();
    roles::main(|shutdown| async move {
        let client = client::from_kubeconfig(&flags.kubeconfig).await?;
        apply_crd(client.clone()).await?;
        // Disable the built-in controllers, which the cluster already runs.
        let config = Config { controllers: Vec::new(), ..Config::default() };
        Ok(ControllerManager::new(client, config).with(WebsiteController::new).run(shutdown).await?)
    })
}
