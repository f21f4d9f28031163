//! The classes that the built-in ingress serves, and the CRDs of the Gateway API.

use k8s_openapi::api::networking::v1::IngressClass;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, DynamicObject, ListParams, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client, ResourceExt};
use kube_netproxy_ingress::{Config, gateway_class, gateway_definitions};
use serde_json::json;

use crate::cli::Failure;
use crate::cli::cluster::{Flags, objects};

const CLASS: &str = "cluster";
/// Marks the class that Ingresses get which name none.
const DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";
/// Marks the classes of `--ingress-class`.
const BY_FLAG: &str = "cluster.local/ingress-class";
const APPROVAL: &str = "api-approved.kubernetes.io";

pub(super) async fn make(flags: &Flags, admin: &Client) -> Result<(), Failure> {
    let (classes, controller) = (objects::all::<IngressClass>(admin), Config::default().controller);
    let known = classes.list(&ListParams::default()).await?.items;
    let class = |name: &str, annotations| {
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "spec": {"controller": controller},
            "metadata": {"name": name, "annotations": annotations}})
    };
    // New Ingresses get the default class where they name none; those from before have none.
    objects::create(
        &classes,
        class(CLASS, json!({DEFAULT: (!objects::has_default(&known, DEFAULT)).to_string()})),
    )
    .await?;
    for name in &flags.features.ingress_class {
        objects::create(&classes, class(name, json!({BY_FLAG: "true"}))).await?;
        if known
            .iter()
            .any(|class| class.name_any() == *name && class.data["spec"]["controller"] != controller)
        {
            tracing::warn!(
                "--ingress-class {name} has no effect while another controller has that IngressClass"
            );
        }
    }
    remove_classes(admin, &[&[CLASS.to_owned()], &flags.features.ingress_class[..]].concat()).await?;
    gateway_api(flags, admin).await
}

/// Removes the IngressClasses that this program has made, but for those `kept`.
pub(in crate::cli::cluster) async fn remove_classes(admin: &Client, kept: &[String]) -> Result<(), Failure> {
    let classes = objects::all::<IngressClass>(admin);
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

/// Brings the kinds of the Gateway API, as far as they are missing, and a class that is served here.
async fn gateway_api(flags: &Flags, admin: &Client) -> Result<(), Failure> {
    let definitions = objects::all::<CustomResourceDefinition>(admin);
    for mut definition in gateway_definitions() {
        let name = definition["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let approval = definition["metadata"]["annotations"][APPROVAL].clone();
        if flags.gateway_api {
            objects::create(&definitions, definition.take()).await?;
        }
        let is_ours = |crd: &DynamicObject| json!(crd.annotations().get(APPROVAL)) == approval;
        if let Some(crd) = definitions.get_opt(&name).await?.filter(is_ours) {
            disown(&definitions, &crd).await?;
        }
    }
    if flags.gateway_api {
        let kind = GroupVersionKind::gvk("gateway.networking.k8s.io", "v1", "GatewayClass");
        let classes =
            Api::all_with(admin.clone(), &ApiResource::from_gvk_with_plural(&kind, "gatewayclasses"));
        objects::create(&classes, gateway_class(CLASS, &Config::default().controller)).await?;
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
