//! Manages the IngressClasses and the GatewayClass of the built-in ingress controller, and the Gateway API CRDs.

use crate::{Failure, objects};
use k8s_openapi::api::networking::v1::IngressClass;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, DynamicObject, ListParams, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client, ResourceExt};
use kube_netproxy_ingress::{Config, gateway_class, gateway_definitions};
use serde_json::json;

use crate::ComponentAssembler;

const CLASS_NAME: &str = "cluster";
/// The annotation that marks the default IngressClass, for Ingresses that specify no class.
const DEFAULT_CLASS_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";
/// The annotation that marks the IngressClasses created for `--ingress-class`.
const EXTRA_CLASS_ANNOTATION: &str = "cluster.local/ingress-class";
const API_APPROVED_ANNOTATION: &str = "api-approved.kubernetes.io";

pub(super) async fn reconcile(assembly: &ComponentAssembler, extra_classes: Vec<String>, gateway_api: bool) {
    let kept = [&[CLASS_NAME.to_owned()], &extra_classes[..]].concat();
    assembly.reconcile("the IngressClasses", move |admin| create_classes(admin, extra_classes.clone())).await;
    assembly.reconcile_once("former IngressClasses", move |admin| remove_classes(admin, kept.clone())).await;
    if gateway_api {
        assembly.reconcile("the Gateway API", install_gateway_api).await;
    } else {
        assembly
            .reconcile_once("the Gateway API", |admin| async move { release_gateway_crds(&admin).await })
            .await;
    }
}

async fn create_classes(admin: Client, extra_classes: Vec<String>) -> Result<(), Failure> {
    let (classes, controller) = (objects::all::<IngressClass>(&admin), Config::default().controller);
    let existing = classes.list(&ListParams::default()).await?.items;
    let class = |name: &str, annotations| {
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "spec": {"controller": controller},
            "metadata": {"name": name, "annotations": annotations}})
    };
    // Admission assigns the default class to new Ingresses without a class. Existing Ingresses stay without one.
    let is_default = !objects::has_default(&existing, DEFAULT_CLASS_ANNOTATION);
    objects::ensure(&classes, class(CLASS_NAME, json!({DEFAULT_CLASS_ANNOTATION: is_default.to_string()})))
        .await?;
    for name in &extra_classes {
        objects::ensure(&classes, class(name, json!({EXTRA_CLASS_ANNOTATION: "true"}))).await?;
    }
    let is_taken = |class: &&DynamicObject| {
        extra_classes.contains(&class.name_any()) && class.data["spec"]["controller"] != controller
    };
    match existing.iter().find(is_taken).map(ResourceExt::name_any) {
        Some(name) => Err(format!(
            "--ingress-class {name} has no effect while another controller has that IngressClass"
        )
        .into()),
        None => Ok(()),
    }
}

/// Deletes the IngressClasses that the built-in ingress controller created, except those in `kept`.
///
/// # Errors
/// Returns an error if an API request fails.
pub async fn remove_classes(admin: Client, kept: Vec<String>) -> Result<(), Failure> {
    let classes = objects::all::<IngressClass>(&admin);
    let is_ours = |class: &DynamicObject| {
        class.data["spec"]["controller"] == Config::default().controller
            && (class.name_any() == CLASS_NAME || class.annotations().contains_key(EXTRA_CLASS_ANNOTATION))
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

/// Creates the missing Gateway API CRDs and the built-in GatewayClass. A rejected object does not block the others.
async fn install_gateway_api(admin: Client) -> Result<(), Failure> {
    let (crds, mut result) = (objects::all::<CustomResourceDefinition>(&admin), Ok(()));
    for definition in gateway_definitions() {
        result = result.and(objects::ensure(&crds, definition).await);
    }
    let kind = GroupVersionKind::gvk("gateway.networking.k8s.io", "v1", "GatewayClass");
    let classes = Api::all_with(admin.clone(), &ApiResource::from_gvk_with_plural(&kind, "gatewayclasses"));
    let class = gateway_class(CLASS_NAME, &Config::default().controller);
    result.and(release_gateway_crds(&admin).await).and(objects::ensure(&classes, class).await)
}

async fn release_gateway_crds(admin: &Client) -> Result<(), Failure> {
    let crds = objects::all::<CustomResourceDefinition>(admin);
    for definition in gateway_definitions() {
        let metadata = &definition["metadata"];
        let is_ours = |crd: &DynamicObject| {
            json!(crd.annotations().get(API_APPROVED_ANNOTATION))
                == metadata["annotations"][API_APPROVED_ANNOTATION]
        };
        let stored = crds.get_opt(metadata["name"].as_str().unwrap_or_default()).await?;
        if let Some(crd) = stored.filter(is_ours) {
            release_managed_fields(&crds, &crd).await?;
        }
    }
    Ok(())
}

/// Releases ownership of a CRD's managedFields, so that server-side apply of the official CRD does not
/// conflict. Keeps one field that never changes, because without any manager the first apply would assign all
/// fields to `before-first-apply`.
async fn release_managed_fields(crds: &Api<DynamicObject>, crd: &DynamicObject) -> Result<(), Failure> {
    let fields = json!({"f:spec": {"f:group": {}}});
    if crd
        .managed_fields()
        .iter()
        .any(|entry| entry.subresource.is_none() && json!(entry.fields_v1) != fields)
    {
        let entry = json!({"manager": "cluster", "operation": "Update", "apiVersion": "apiextensions.k8s.io/v1", "fieldsType": "FieldsV1", "fieldsV1": fields});
        let patch = Patch::Merge(json!({"metadata": {"managedFields": [entry]}}));
        crds.patch(&crd.name_any(), &PatchParams::default(), &patch).await?;
    }
    Ok(())
}
