//! Credentials from the node's credential provider plugins.

use std::collections::BTreeMap;

use k8s_openapi::api::{
    authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec},
    core::v1::ServiceAccount,
};
use kube::{Api, api::PostParams};
use kube_ctrl_informer::Field;
use kube_node_seam::image_name::{normalize, repository};

use super::{credential::PullCredential, keyring};
use crate::{
    Error, Result,
    host::credential_provider::{CredentialProviderPlugin, ServiceAccountInfo, TokenAttributes},
    pod::spec::{pod_ref, spec_of},
    seam::PodRef,
    worker::operations::PodSnapshot,
};

/// Returns the credentials from the provider plugins that match an image. As upstream, a failing plugin is
/// skipped.
pub(super) async fn credentials(snapshot: &PodSnapshot, image: &str) -> Vec<PullCredential> {
    let name = normalize(image);
    let mut credentials = Vec::new();
    for plugin in snapshot.context.config.credential_providers.plugins() {
        if !plugin.match_images().iter().any(|pattern| keyring::matches_image(pattern, &name)) {
            continue;
        }

        match query_plugin(snapshot, plugin, &name).await {
            Ok(found) => credentials.extend(found),
            Err(error) => {
                // The cause goes only to the kubelet's log, because the plugin's output must not be exposed to
                // the pod's owner.
                let plugin = plugin.name();
                tracing::warn!(plugin, image, %error, "credential provider plugin failed, pulling without it");
                let message = format!(
                    "Credential provider {plugin} failed for image {image:?}; the node's log has the cause."
                );
                snapshot.warn("FailedToRetrieveImagePullCredentials", message);
            }
        }
    }
    credentials
}

/// Asks one plugin for credentials, unless the pod lacks the ServiceAccount that the plugin requires.
async fn query_plugin(
    snapshot: &PodSnapshot,
    plugin: &CredentialProviderPlugin,
    image: &str,
) -> Result<Vec<PullCredential>> {
    let account = match identity_for(snapshot, plugin).await? {
        PluginIdentity::Node => None,
        PluginIdentity::ServiceAccount(account) => Some(account),
        PluginIdentity::Ineligible { reason } => {
            tracing::debug!(plugin = plugin.name(), "skipping a credential provider plugin: {reason}");
            return Ok(Vec::new());
        }
    };

    let entries = plugin
        .provide(repository(image), account.as_ref())
        .await
        .map_err(|error| Error::Failed(error.to_string()))?;
    let account_uid = account.as_ref().map(|account| account.uid.as_str());
    let auths = keyring::matching_auths(entries, image);
    Ok(auths.into_iter().map(|auth| PullCredential::from_plugin(auth, account_uid)).collect())
}

/// The identity for which a plugin is asked for credentials.
enum PluginIdentity {
    /// The plugin gets no token, so its credentials are the node's.
    Node,
    /// The pod's ServiceAccount, with a token that is bound to the pod.
    ServiceAccount(ServiceAccountInfo),
    /// The pod does not meet the plugin's `tokenAttributes`, so the plugin is skipped.
    Ineligible { reason: &'static str },
}

async fn identity_for(snapshot: &PodSnapshot, plugin: &CredentialProviderPlugin) -> Result<PluginIdentity> {
    let Some(attributes) = plugin.token_attributes() else { return Ok(PluginIdentity::Node) };

    let account_name = spec_of(&snapshot.pod).service_account_name.clone().filter(|name| !name.is_empty());
    match account_name {
        Some(name) => service_account_identity(snapshot, &name, attributes).await,
        None if attributes.require_service_account => {
            Ok(PluginIdentity::Ineligible { reason: "the pod has no ServiceAccount" })
        }
        None => Ok(PluginIdentity::Node),
    }
}

/// Reads the pod's ServiceAccount, and requests a token for it if it has the required annotations.
async fn service_account_identity(
    snapshot: &PodSnapshot,
    name: &str,
    attributes: &TokenAttributes,
) -> Result<PluginIdentity> {
    let pod = pod_ref(&snapshot.pod);
    let api: Api<ServiceAccount> = Api::namespaced(snapshot.context.client.clone(), &pod.namespace);
    let metadata = api.get(name).await?.metadata;
    let Some(annotations) = select_annotations(metadata.annotations.unwrap_or_default(), attributes) else {
        return Ok(PluginIdentity::Ineligible { reason: "the ServiceAccount lacks a required annotation" });
    };

    let request = token_request(pod, attributes);
    let response: TokenRequest =
        api.create_subresource("token", name, &PostParams::default(), &request).await?;
    let Some(status) = response.status else {
        return Err(Error::Failed("the API server returned no token".to_owned()));
    };
    Ok(PluginIdentity::ServiceAccount(ServiceAccountInfo {
        uid: metadata.uid.unwrap_or_default(),
        token: status.token.value(),
        annotations,
    }))
}

/// Builds the request for a token with the plugin's audience, which is valid only while the pod exists.
fn token_request(pod: PodRef, attributes: &TokenAttributes) -> TokenRequest {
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
    TokenRequest { spec: Field::of(spec), ..TokenRequest::default() }
}

/// Returns the annotations that the plugin asks for, or `None` if a required one is missing.
fn select_annotations(
    mut annotations: BTreeMap<String, String>,
    attributes: &TokenAttributes,
) -> Option<BTreeMap<String, String>> {
    let required = &attributes.required_service_account_annotation_keys;
    let optional = &attributes.optional_service_account_annotation_keys;
    if !required.iter().all(|key| annotations.contains_key(key)) {
        return None;
    }

    annotations.retain(|key, _| required.contains(key) || optional.contains(key));
    Some(annotations)
}
