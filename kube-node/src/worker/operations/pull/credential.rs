//! The registry credentials that a pod has for an image.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Secret;
use sha2::{Digest, Sha256};

use super::{docker_config, keyring, plugins};
use crate::{
    container::image::CredentialFingerprint,
    pod::spec::{pod_ref, spec_of},
    seam::RegistryAuth,
    state::objects::{entries_size, secret_entries},
    worker::operations::PodSnapshot,
};

/// One credential with which an image can be pulled.
#[derive(Debug, Clone)]
pub(super) struct PullCredential {
    pub(super) auth: RegistryAuth,
    source: CredentialSource,
}

#[derive(Debug, Clone)]
enum CredentialSource {
    /// The pod's own pull Secret or ServiceAccount, which these fingerprints identify.
    Pod(Vec<CredentialFingerprint>),
    /// A provider plugin that got no ServiceAccount token, and so answers the same for every pod.
    NodePlugin,
    /// The node's Docker configuration, where the credential may be a forgotten login.
    DockerLogin,
}

impl PullCredential {
    /// Returns whether every pod on the node may use the credential.
    pub(super) fn is_node_wide(&self) -> bool {
        !matches!(self.source, CredentialSource::Pod(_))
    }

    pub(super) fn is_docker_login(&self) -> bool {
        matches!(self.source, CredentialSource::DockerLogin)
    }

    /// Returns the fingerprints under which a pull with this credential is recorded. A node-wide one has none.
    pub(super) fn fingerprints(&self) -> &[CredentialFingerprint] {
        match &self.source {
            CredentialSource::Pod(fingerprints) => fingerprints,
            CredentialSource::NodePlugin | CredentialSource::DockerLogin => &[],
        }
    }

    /// Creates a credential from an image pull Secret. A copy of the Secret matches by content hash, and the
    /// Secret itself matches by UID even after its password is rotated.
    pub(super) fn from_secret(auth: RegistryAuth, secret: &Secret) -> Self {
        let RegistryAuth { username, password, identity_token, registry_token } = &auth;
        let content = serde_json::json!([username, password, identity_token, registry_token]).to_string();
        let digest = hex::encode(Sha256::digest(content));

        let mut fingerprints = Vec::new();
        if let Some(uid) = &secret.metadata.uid {
            fingerprints.push(format!("secret:{uid}"));
        }
        fingerprints.push(format!("sha256:{digest}"));
        Self { auth, source: CredentialSource::Pod(fingerprints) }
    }

    /// Creates a credential from a provider plugin. `account` is the UID of the ServiceAccount whose token
    /// the plugin received, if any.
    pub(super) fn from_plugin(auth: RegistryAuth, account: Option<&str>) -> Self {
        let source = match account {
            Some(uid) => CredentialSource::Pod(vec![format!("serviceaccount:{uid}")]),
            None => CredentialSource::NodePlugin,
        };
        Self { auth, source }
    }

    pub(super) fn from_docker_config(auth: RegistryAuth) -> Self {
        Self { auth, source: CredentialSource::DockerLogin }
    }
}

/// The Kubernetes minor version from which missing pull Secrets are reported only if a pull fails.
const REPORTS_AFTER_FAILURE_SINCE: u32 = 37;

/// The credentials that a pod has for an image.
pub(super) struct ImageCredentials {
    pub(super) found: Vec<PullCredential>,
    /// The names of the missing pull Secrets that have not been reported yet.
    pub(super) missing_secrets: Vec<String>,
}

/// Returns the credentials for an image: those from the pod's `imagePullSecrets`, best match first, then those
/// from the node's Docker configuration and from credential provider plugins.
pub(super) async fn for_image(snapshot: &PodSnapshot, image: &str) -> ImageCredentials {
    let ImageCredentials { mut found, mut missing_secrets } = from_pull_secrets(snapshot, image).await;
    if snapshot.context.emulated_minor.borrow().is_some_and(|minor| minor < REPORTS_AFTER_FAILURE_SINCE) {
        warn_of_missing_secrets(snapshot, &missing_secrets);
        missing_secrets.clear();
    }

    found.extend(docker_config::credentials(&snapshot.context.config, image).await);
    found.extend(Box::pin(plugins::credentials(snapshot, image)).await);
    ImageCredentials { found, missing_secrets }
}

/// Returns the credentials in the pod's pull Secrets. Those beyond the size limit count as missing.
async fn from_pull_secrets(snapshot: &PodSnapshot, image: &str) -> ImageCredentials {
    let context = &snapshot.context;
    let namespace = pod_ref(&snapshot.pod).namespace;
    let spec = spec_of(&snapshot.pod);
    let references = spec.image_pull_secrets.as_deref().unwrap_or_default();
    let _permit = if references.is_empty() { None } else { context.limiter.fetch_permit(&namespace).await };

    let mut budget = context.limiter.budget("the pull Secrets");
    let mut seen = BTreeSet::new();
    let mut secrets = Vec::new();
    let mut missing_secrets = Vec::new();
    for reference in references {
        if !seen.insert(&reference.name) {
            continue;
        }

        // A Secret that cannot be read does not fail the pull, which may succeed without it.
        if !budget.is_exceeded()
            && let Ok(Some(secret)) = context.objects.secret(&namespace, &reference.name).await
            && budget.take(entries_size(secret_entries(&secret))).is_ok()
        {
            secrets.push(secret);
        } else {
            missing_secrets.push(reference.name.clone());
        }
    }
    ImageCredentials { found: keyring::matching(&secrets, image), missing_secrets }
}

pub(super) fn warn_of_missing_secrets(snapshot: &PodSnapshot, names: &[String]) {
    if !names.is_empty() {
        let names = names.join(", ");
        let text = format!(
            "Unable to retrieve some image pull secrets ({names}); attempting to pull the image may not succeed."
        );
        snapshot.warn("FailedToRetrieveImagePullSecret", text);
    }
}
