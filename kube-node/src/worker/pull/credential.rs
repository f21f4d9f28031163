//! The registry credentials that a pod has for an image.

use k8s_openapi::api::core::v1::Secret;
use sha2::{Digest, Sha256};

use super::{keyring, plugins};
use crate::{
    image::Fingerprint,
    pod::spec::{pod_ref, spec_of},
    seam::RegistryAuth,
    worker::ops::Subject,
};

#[derive(Debug, Clone, Default)]
pub(super) struct Credential {
    pub(super) auth: RegistryAuth,
    /// Whose it is; empty if it is the node's, which every pod has.
    pub(super) fingerprints: Vec<Fingerprint>,
}

impl Credential {
    /// A copy of the Secret matches by its content, and the Secret itself also after its password was rotated.
    pub(super) fn of_secret(auth: RegistryAuth, secret: &Secret) -> Self {
        let RegistryAuth { username, password, identity_token, registry_token } = &auth;
        let content = serde_json::json!([username, password, identity_token, registry_token]).to_string();
        let digest: String = Sha256::digest(content).iter().map(|byte| format!("{byte:02x}")).collect();
        let object = secret.metadata.uid.as_ref().map(|uid| format!("secret:{uid}"));
        Self { fingerprints: object.into_iter().chain([format!("sha256:{digest}")]).collect(), auth }
    }

    /// A credential from a plugin, which was shown the token of the ServiceAccount with this UID, if any.
    pub(super) fn of_plugin(auth: RegistryAuth, account: Option<&str>) -> Self {
        Self { auth, fingerprints: account.map(|uid| format!("serviceaccount:{uid}")).into_iter().collect() }
    }
}

/// Those of the pod's image pull secrets, best match first, then those of credential provider plugins.
pub(super) async fn for_image(subject: &Subject, image: &str) -> Vec<Credential> {
    let mut credentials = keyring::matching(&pull_secrets(subject).await, image);
    credentials.extend(Box::pin(plugins::credentials(subject, image)).await);
    credentials
}

async fn pull_secrets(subject: &Subject) -> Vec<Secret> {
    let namespace = pod_ref(&subject.pod).namespace;
    let (spec, mut secrets, mut missing) = (spec_of(&subject.pod), Vec::new(), Vec::new());
    for reference in spec.image_pull_secrets.iter().flatten() {
        match subject.context.objects.secret(&namespace, &reference.name).await {
            Ok(Some(secret)) => secrets.push(secret),
            Ok(None) | Err(_) => missing.push(reference.name.as_str()),
        }
    }
    if !missing.is_empty() {
        let names = missing.join(", ");
        let text = format!(
            "Unable to retrieve some image pull secrets ({names}); attempting to pull the image may not succeed."
        );
        subject.warn("FailedToRetrieveImagePullSecret", text);
    }
    secrets
}
