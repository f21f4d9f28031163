//! Installs and upgrades the bundled Gateway API CRDs, and creates the built-in GatewayClass.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client, ResourceExt};
use kube_netproxy_ingress::internal::GATEWAY_CRD_REVISION_ANNOTATION;
use kube_netproxy_ingress::{Config, gateway_class, gateway_definitions};
use serde_json::{Value, json};

use super::classes::CLASS_NAME;
use crate::{ComponentAssembler, Failure, objects};

const API_APPROVED_ANNOTATION: &str = "api-approved.kubernetes.io";
const BUNDLE_VERSION_ANNOTATION: &str = "gateway.networking.k8s.io/bundle-version";

/// Who installed a stored CRD.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// This release or a newer one.
    Current,
    /// An earlier release.
    Outdated,
    /// The user, from a release of the Gateway API.
    Upstream,
    /// The user, from elsewhere.
    Other,
}

/// Bundled CRDs that exist are upgraded even if `install` is false.
pub(super) async fn reconcile(assembly: &ComponentAssembler, install: bool) {
    if install {
        assembly.reconcile("the Gateway API", install_gateway_api).await;
    } else {
        assembly
            .reconcile_once("the Gateway API", |admin| async move { upgrade_crds(&admin).await.result })
            .await;
    }
}

/// Creates the missing CRDs and the GatewayClass. A rejected object does not block the others.
async fn install_gateway_api(admin: Client) -> Result<(), Failure> {
    let crds = objects::all::<CustomResourceDefinition>(&admin);
    let CrdUpgrade { missing, mut result } = upgrade_crds(&admin).await;
    for definition in missing {
        result = result.and(create_crd(&crds, definition).await);
    }
    let kind = GroupVersionKind::gvk("gateway.networking.k8s.io", "v1", "GatewayClass");
    let classes = Api::all_with(admin.clone(), &ApiResource::from_gvk_with_plural(&kind, "gatewayclasses"));
    result.and(objects::ensure(&classes, gateway_class(CLASS_NAME, &Config::default().controller)).await)
}

async fn create_crd(crds: &Api<DynamicObject>, definition: Value) -> Result<(), Failure> {
    let name = definition["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    if objects::create(crds, definition).await? {
        crds.patch(&name, &PatchParams::default(), &released_fields_patch()).await?;
    }
    Ok(())
}

/// The outcome of [`upgrade_crds`].
struct CrdUpgrade {
    /// The bundled CRDs to create.
    missing: Vec<Value>,
    /// The first failure.
    result: Result<(), Failure>,
}

/// Upgrades the stored CRDs that an earlier release installed. A refused upgrade does not block the others.
async fn upgrade_crds(admin: &Client) -> CrdUpgrade {
    let crds = objects::all::<CustomResourceDefinition>(admin);
    let mut missing = Vec::new();
    let mut has_upstream_gateways = false;
    let mut result = Ok(());
    for definition in gateway_definitions() {
        let name = definition["metadata"]["name"].as_str().unwrap_or_default();
        let stored = match crds.get_opt(name).await {
            Ok(Some(stored)) => stored,
            Ok(None) => {
                missing.push(definition);
                continue;
            }
            Err(error) => return CrdUpgrade { missing: Vec::new(), result: result.and(Err(error.into())) },
        };
        match origin(&stored, &definition) {
            Origin::Current => result = result.and(release_managed_fields(&crds, &stored).await),
            Origin::Outdated => result = result.and(upgrade_crd(&crds, &stored, definition).await),
            Origin::Upstream => has_upstream_gateways |= name.starts_with("gateways."),
            Origin::Other => {}
        }
    }

    // Beside a release of the Gateway API, our CRDs might store a version that its other channel lacks, which could
    // then no longer be applied.
    if has_upstream_gateways {
        missing.clear();
    }
    CrdUpgrade { missing, result }
}

async fn upgrade_crd(
    crds: &Api<DynamicObject>,
    stored: &DynamicObject,
    mut patch: Value,
) -> Result<(), Failure> {
    // The precondition protects a CRD that the user has applied in the meantime.
    patch["metadata"]["resourceVersion"] = json!(stored.resource_version());
    let upgraded = crds.patch(&stored.name_any(), &PatchParams::default(), &Patch::Merge(&patch)).await?;
    release_managed_fields(crds, &upgraded).await
}

fn origin(stored: &DynamicObject, bundled: &Value) -> Origin {
    let annotations = stored.annotations();
    let bundled = &bundled["metadata"]["annotations"];

    // The bundled CRDs have an approval annotation of their own.
    if annotations.get(API_APPROVED_ANNOTATION).map(String::as_str)
        != bundled[API_APPROVED_ANNOTATION].as_str()
    {
        if annotations.contains_key(BUNDLE_VERSION_ANNOTATION) {
            return Origin::Upstream;
        }
        return Origin::Other;
    }

    // A CRD without a revision is older than any with one.
    let stored_revision =
        parse_revision(annotations.get(GATEWAY_CRD_REVISION_ANNOTATION).map(String::as_str));
    let bundled_revision = parse_revision(bundled[GATEWAY_CRD_REVISION_ANNOTATION].as_str());
    if stored_revision < bundled_revision { Origin::Outdated } else { Origin::Current }
}

fn parse_revision(annotation: Option<&str>) -> Option<u32> {
    annotation?.parse().ok()
}

/// Releases ownership of a CRD's managedFields, so that server-side apply of the official CRD does not
/// conflict.
async fn release_managed_fields(crds: &Api<DynamicObject>, crd: &DynamicObject) -> Result<(), Failure> {
    let mut entries = crd.managed_fields().iter().filter(|entry| entry.subresource.is_none());
    if entries.any(|entry| json!(entry.fields_v1) != kept_fields()) {
        crds.patch(&crd.name_any(), &PatchParams::default(), &released_fields_patch()).await?;
    }
    Ok(())
}

fn released_fields_patch() -> Patch<Value> {
    let entry = json!({
        "manager": "cluster",
        "operation": "Update",
        "apiVersion": "apiextensions.k8s.io/v1",
        "fieldsType": "FieldsV1",
        "fieldsV1": kept_fields(),
    });
    Patch::Merge(json!({"metadata": {"managedFields": [entry]}}))
}

/// One field that never changes. Without any manager, the first apply would assign all fields to
/// `before-first-apply`.
fn kept_fields() -> Value {
    json!({"f:spec": {"f:group": {}}})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn refused_gateway_crd_upgrade_does_not_block_others() {
        let approval = gateway_definitions()[0]["metadata"]["annotations"][API_APPROVED_ANNOTATION].clone();
        let outdated = json!({"metadata": {"name": "a", "annotations": {API_APPROVED_ANNOTATION: approval}}});
        let (patches, received) = std::sync::mpsc::channel();
        let refuse_patches = tower::service_fn(move |request: http::Request<kube::client::Body>| {
            let is_patch = request.method() == http::Method::PATCH;
            patches.send(is_patch).unwrap();
            let response = http::Response::builder().status(if is_patch { 422 } else { 200 });
            std::future::ready(response.body(kube::client::Body::from(outdated.to_string().into_bytes())))
        });
        assert!(upgrade_crds(&Client::new(refuse_patches, "default")).await.result.is_err());
        assert_eq!(received.try_iter().filter(|is_patch| *is_patch).count(), gateway_definitions().len());
    }

    #[test]
    fn only_bundled_gateway_crds_of_lower_revision_are_outdated() {
        let bundled = gateway_definitions().remove(0);
        let current = &bundled["metadata"]["annotations"];
        let ours = &current[API_APPROVED_ANNOTATION];
        let theirs = "https://example.test/1";
        for (annotations, expected) in [
            (current.clone(), Origin::Current),
            (json!({API_APPROVED_ANNOTATION: ours}), Origin::Outdated),
            (json!({API_APPROVED_ANNOTATION: ours, GATEWAY_CRD_REVISION_ANNOTATION: "100"}), Origin::Current),
            (json!({API_APPROVED_ANNOTATION: theirs, BUNDLE_VERSION_ANNOTATION: "v1.2.0"}), Origin::Upstream),
            (json!({API_APPROVED_ANNOTATION: theirs, GATEWAY_CRD_REVISION_ANNOTATION: "1"}), Origin::Other),
        ] {
            let stored = serde_json::from_value(json!({"metadata": {"annotations": annotations}})).unwrap();
            assert_eq!(origin(&stored, &bundled), expected, "{annotations}");
        }
    }
}
