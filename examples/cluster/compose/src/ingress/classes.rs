//! The classes that the built-in ingress serves, and the CRDs of the Gateway API.

use crate::{Failure, objects};
use k8s_openapi::api::networking::v1::IngressClass;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, DynamicObject, ListParams, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client, ResourceExt};
use kube_netproxy_ingress::{Config, gateway_class, gateway_definitions};
use serde_json::json;

use crate::Assembly;

const CLASS: &str = "cluster";
/// Marks the class that Ingresses get which name none.
const DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";
/// Marks the classes of `--ingress-class`.
const BY_FLAG: &str = "cluster.local/ingress-class";
const APPROVAL: &str = "api-approved.kubernetes.io";

pub(super) async fn reconcile(assembly: &Assembly, further: Vec<String>, gateway_api: bool) {
    let kept = [&[CLASS.to_owned()], &further[..]].concat();
    assembly.reconcile("the IngressClasses", move |admin| create_classes(admin, further.clone())).await;
    assembly.reconcile_once("former IngressClasses", move |admin| remove_classes(admin, kept.clone())).await;
    if gateway_api {
        assembly.reconcile("the Gateway API", install_gateway_api).await;
    } else {
        assembly
            .reconcile_once("the Gateway API", |admin| async move { disown_definitions(&admin).await })
            .await;
    }
}

async fn create_classes(admin: Client, further: Vec<String>) -> Result<(), Failure> {
    let (classes, controller) = (objects::all::<IngressClass>(&admin), Config::default().controller);
    let known = classes.list(&ListParams::default()).await?.items;
    let class = |name: &str, annotations| {
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "spec": {"controller": controller},
            "metadata": {"name": name, "annotations": annotations}})
    };
    // New Ingresses get the default class where they name none; those from before have none.
    let is_default = !objects::has_default(&known, DEFAULT);
    objects::ensure(&classes, class(CLASS, json!({DEFAULT: is_default.to_string()}))).await?;
    for name in &further {
        objects::ensure(&classes, class(name, json!({BY_FLAG: "true"}))).await?;
    }
    let is_taken = |class: &&DynamicObject| {
        further.contains(&class.name_any()) && class.data["spec"]["controller"] != controller
    };
    match known.iter().find(is_taken).map(ResourceExt::name_any) {
        Some(name) => Err(format!(
            "--ingress-class {name} has no effect while another controller has that IngressClass"
        )
        .into()),
        None => Ok(()),
    }
}

/// Removes the IngressClasses that this program has made, but for those `kept`.
///
/// # Errors
/// Those of the API server.
pub async fn remove_classes(admin: Client, kept: Vec<String>) -> Result<(), Failure> {
    let classes = objects::all::<IngressClass>(&admin);
    let is_ours = |class: &DynamicObject| {
        class.data["spec"]["controller"] == Config::default().controller
            && (class.name_any() == CLASS || class.annotations().contains_key(BY_FLAG))
    };
    for class in classes
        .list(&ListParams::default())
        .await?
        .iter()
        .filter(|class| is_ours(class) && !kept.contains(&class.name_any()))
    {
        objects::delete_if(&classes, &class.name_any(), is_ours).await?;
    }
    Ok(())
}

/// Creates the missing CRDs of the Gateway API, and a class that is served here. One that is refused does not hold up the others.
async fn install_gateway_api(admin: Client) -> Result<(), Failure> {
    let (definitions, mut outcome) = (objects::all::<CustomResourceDefinition>(&admin), Ok(()));
    for definition in gateway_definitions() {
        outcome = outcome.and(objects::ensure(&definitions, definition).await);
    }
    let kind = GroupVersionKind::gvk("gateway.networking.k8s.io", "v1", "GatewayClass");
    let classes = Api::all_with(admin.clone(), &ApiResource::from_gvk_with_plural(&kind, "gatewayclasses"));
    let class = gateway_class(CLASS, &Config::default().controller);
    outcome.and(disown_definitions(&admin).await).and(objects::ensure(&classes, class).await)
}

async fn disown_definitions(admin: &Client) -> Result<(), Failure> {
    let definitions = objects::all::<CustomResourceDefinition>(admin);
    for definition in gateway_definitions() {
        let metadata = &definition["metadata"];
        let is_ours =
            |crd: &DynamicObject| json!(crd.annotations().get(APPROVAL)) == metadata["annotations"][APPROVAL];
        let stored = definitions.get_opt(metadata["name"].as_str().unwrap_or_default()).await?;
        if let Some(crd) = stored.filter(is_ours) {
            disown(&definitions, &crd).await?;
        }
    }
    Ok(())
}

/// Gives up the fields of a CRD, so that applying the official one is no conflict. One field that nobody changes is kept: without
/// any manager, the first apply would find all fields owned by `before-first-apply`.
async fn disown(definitions: &Api<DynamicObject>, crd: &DynamicObject) -> Result<(), Failure> {
    let fields = json!({"f:spec": {"f:group": {}}});
    if crd
        .managed_fields()
        .iter()
        .any(|entry| entry.subresource.is_none() && json!(entry.fields_v1) != fields)
    {
        let entry = json!({"manager": "cluster", "operation": "Update", "apiVersion": "apiextensions.k8s.io/v1", "fieldsType": "FieldsV1", "fieldsV1": fields});
        let patch = Patch::Merge(json!({"metadata": {"managedFields": [entry]}}));
        definitions.patch(&crd.name_any(), &PatchParams::default(), &patch).await?;
    }
    Ok(())
}
