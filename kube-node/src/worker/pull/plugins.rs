//! Credentials from the node's credential provider plugins.

use kube_ctrl_informer::Field;
use std::collections::BTreeMap;

use k8s_openapi::api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::Api;
use kube_node_seam::image_name::{normalize, repository};

use super::{credential::Credential, keyring};
use crate::image::provider::{Account, Plugin, TokenAttributes};
use crate::pod::spec::{pod_ref, spec_of};
use crate::worker::ops::Subject;
use crate::{Error, Result};

/// What the plugins for this image say. One that fails is skipped, as upstream does; why is for the node's log, since its output is not the pod's.
pub(super) async fn credentials(subject: &Subject, image: &str) -> Vec<Credential> {
    let (name, mut auths) = (normalize(image), Vec::new());
    for plugin in subject.context.config.credential_providers.plugins() {
        if !plugin.match_images().iter().any(|place| keyring::is_meant(place, &name)) {
            continue;
        }
        match ask(subject, plugin, &name).await {
            Ok(found) => auths.extend(found),
            Err(error) => {
                tracing::warn!(plugin = plugin.name(), image, %error, "credential provider plugin failed");
                let text = format!(
                    "Credential provider {} failed for image {image:?}; the node's log has the cause.",
                    plugin.name()
                );
                subject.warn("FailedToRetrieveImagePullCredentials", text);
            }
        }
    }
    auths
}

async fn ask(subject: &Subject, plugin: &Plugin, image: &str) -> Result<Vec<Credential>> {
    let name = spec_of(&subject.pod).service_account_name.clone().filter(|name| !name.is_empty());
    let account = match (plugin.token_attributes(), name) {
        (Some(attributes), Some(name)) => match account(subject, &name, attributes).await? {
            None => return Ok(Vec::new()),
            account => account,
        },
        (Some(attributes), None) if attributes.require_service_account => return Ok(Vec::new()),
        _ => None,
    };
    let entries = plugin.provide(repository(image), account.as_ref()).await.map_err(Error::Failed)?;
    let account = account.as_ref().map(|account| account.uid.as_str());
    Ok(keyring::select(entries.into_iter().map(|entry| (entry, account)), image, Credential::of_plugin))
}

/// The pod's service account with a token bound to the pod; `None` if it lacks a required annotation.
async fn account(subject: &Subject, name: &str, attributes: &TokenAttributes) -> Result<Option<Account>> {
    let pod = pod_ref(&subject.pod);
    let api: Api<ServiceAccount> = Api::namespaced(subject.context.client.clone(), &pod.namespace);
    let metadata = api.get(name).await?.metadata;
    let Some(annotations) = wanted(metadata.annotations.unwrap_or_default(), attributes) else {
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
    let answer: TokenRequest = api.create_subresource("token", name, &Default::default(), &request).await?;
    let status = answer.status.ok_or_else(|| Error::Failed("the API server returned no token".to_owned()))?;
    Ok(Some(Account { uid: metadata.uid.unwrap_or_default(), token: status.token.value(), annotations }))
}

fn wanted(
    mut annotations: BTreeMap<String, String>,
    attributes: &TokenAttributes,
) -> Option<BTreeMap<String, String>> {
    let (required, optional) = (
        &attributes.required_service_account_annotation_keys,
        &attributes.optional_service_account_annotation_keys,
    );
    annotations.retain(|key, _| required.contains(key) || optional.contains(key));
    required.iter().all(|key| annotations.contains_key(key)).then_some(annotations)
}
