//! Credentials from the node's credential provider plugins.

use kube_ctrl_informer::Field;
use std::collections::BTreeMap;

use k8s_openapi::api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::Api;
use kube_node_seam::image_name::{normalize, repository};

use super::{credential::PullCredential, keyring};
use crate::{
    Error, Result,
    host::credential_provider::{CredentialProviderPlugin, ServiceAccountInfo, TokenAttributes},
    pod::spec::{pod_ref, spec_of},
    worker::operations::PodSnapshot,
};

/// Returns the credentials from the provider plugins that match an image. As upstream, a failing plugin is
/// skipped. The cause goes only to the kubelet's log, because the plugin's output must not be exposed to the
/// pod's owner.
pub(super) async fn credentials(snapshot: &PodSnapshot, image: &str) -> Vec<PullCredential> {
    let name = normalize(image);
    let mut auths = Vec::new();
    for plugin in snapshot.context.config.credential_providers.plugins() {
        if !plugin.match_images().iter().any(|pattern| keyring::matches_image(pattern, &name)) {
            continue;
        }
        match query_plugin(snapshot, plugin, &name).await {
            Ok(found) => auths.extend(found),
            Err(error) => {
                tracing::warn!(plugin = plugin.name(), image, %error, "credential provider plugin failed");
                let text = format!(
                    "Credential provider {} failed for image {image:?}; the node's log has the cause.",
                    plugin.name()
                );
                snapshot.warn("FailedToRetrieveImagePullCredentials", text);
            }
        }
    }
    auths
}

async fn query_plugin(
    snapshot: &PodSnapshot,
    plugin: &CredentialProviderPlugin,
    image: &str,
) -> Result<Vec<PullCredential>> {
    let name = spec_of(&snapshot.pod).service_account_name.clone().filter(|name| !name.is_empty());
    let account = match (plugin.token_attributes(), name) {
        (Some(attributes), Some(name)) => {
            match service_account_with_token(snapshot, &name, attributes).await? {
                None => return Ok(Vec::new()),
                account => account,
            }
        }
        (Some(attributes), None) if attributes.require_service_account => return Ok(Vec::new()),
        _ => None,
    };
    let entries = plugin.provide(repository(image), account.as_ref()).await.map_err(Error::Failed)?;
    let account = account.as_ref().map(|account| account.uid.as_str());
    Ok(keyring::select(entries.into_iter().map(|entry| (entry, account)), image, PullCredential::from_plugin))
}

/// Returns the pod's ServiceAccount with a token bound to the pod, or `None` if it lacks a required annotation.
async fn service_account_with_token(
    snapshot: &PodSnapshot,
    name: &str,
    attributes: &TokenAttributes,
) -> Result<Option<ServiceAccountInfo>> {
    let pod = pod_ref(&snapshot.pod);
    let api: Api<ServiceAccount> = Api::namespaced(snapshot.context.client.clone(), &pod.namespace);
    let metadata = api.get(name).await?.metadata;
    let Some(annotations) = select_annotations(metadata.annotations.unwrap_or_default(), attributes) else {
        return Ok(None);
    };
    let bound = BoundObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Pod".to_owned()),
        name: Some(pod.name),
        uid: Some(pod.uid),
    };
    let audiences = vec![attributes.service_account_token_audience.clone()];
    let spec = TokenRequestSpec {
        audiences: Field::of(audiences),
        bound_object_ref: Some(bound),
        ..Default::default()
    };
    let request = TokenRequest { spec: Field::of(spec), ..TokenRequest::default() };
    let response: TokenRequest = api.create_subresource("token", name, &Default::default(), &request).await?;
    let status =
        response.status.ok_or_else(|| Error::Failed("the API server returned no token".to_owned()))?;
    Ok(Some(ServiceAccountInfo {
        uid: metadata.uid.unwrap_or_default(),
        token: status.token.value(),
        annotations,
    }))
}

fn select_annotations(
    mut annotations: BTreeMap<String, String>,
    attributes: &TokenAttributes,
) -> Option<BTreeMap<String, String>> {
    let required = &attributes.required_service_account_annotation_keys;
    let optional = &attributes.optional_service_account_annotation_keys;
    annotations.retain(|key, _| required.contains(key) || optional.contains(key));
    required.iter().all(|key| annotations.contains_key(key)).then_some(annotations)
}
