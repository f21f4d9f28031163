//! What the API server adds to a call of a CSI driver: publish context, secrets, pod info and service account tokens.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Secret, SecretReference};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kube::Api;
use serde_json::json;

use super::manager::VolumeManager;
use super::notes::{self, Note};
use super::publishing::Wanted;
use crate::pod::spec::spec_of;
use crate::seam::{PublishVolume, Secrets};
use crate::{Error, Result};

const PREFIX: &str = "csi.storage.k8s.io";

impl VolumeManager {
    /// Waits until the volume is attached to this node and will stay so; what its attacher has to tell the driver.
    pub(super) async fn attachment(&self, wanted: &Wanted<'_>) -> Result<BTreeMap<String, String>> {
        let note = &wanted.note;
        self.attached.wait(&note.unique_name()).await?;
        let Note { driver_name, volume_handle, .. } = note;
        let name = format!(
            "csi-{}",
            notes::digest(&format!("{volume_handle}{driver_name}{}", self.config.node_name))
        );
        let attachment = Api::<VolumeAttachment>::all(self.client.clone()).get(&name).await;
        let attachment = match attachment {
            // The program that has a built-in plugin may attach its volumes in its own way.
            Err(kube::Error::Api(status)) if status.code == 404 && wanted.driver.socket.is_none() => {
                return Ok(BTreeMap::new());
            }
            found => found?,
        };
        match attachment
            .status
            .filter(|status| status.attached && attachment.metadata.deletion_timestamp.is_none())
        {
            Some(status) => Ok(status.attachment_metadata.unwrap_or_default()),
            None => {
                Err(Error::Failed(format!("VolumeAttachment {name} is not attached, or is being deleted")))
            }
        }
    }

    pub(super) async fn secrets(&self, reference: Option<&SecretReference>) -> Result<Secrets> {
        let Some(SecretReference { name, namespace }) = reference else { return Ok(Secrets::default()) };
        let [namespace, name] = [namespace, name].map(|part| part.as_deref().unwrap_or_default());
        let secret = Api::<Secret>::namespaced(self.client.clone(), namespace).get(name).await;
        let secret = secret.map_err(|error| {
            Error::Failed(format!("failed to get secret {namespace}/{name}: {}", Error::from(error)))
        })?;
        let data = secret.data.into_iter().flatten();
        Ok(Secrets(data.map(|(key, value)| (key, String::from_utf8_lossy(&value.0).into_owned())).collect()))
    }

    /// Adds what the CSIDriver asks for with `podInfoOnMount` and `tokenRequests`.
    pub(super) async fn add_pod_info(&self, wanted: &Wanted<'_>, request: &mut PublishVolume) -> Result<()> {
        let (spec, pod) = (&wanted.policy.0, wanted.using.pod);
        if spec.pod_info_on_mount == Some(true) {
            let info = [
                ("pod.name", request.pod.name.clone()),
                ("pod.namespace", request.pod.namespace.clone()),
                ("pod.uid", request.pod.uid.clone()),
                ("serviceAccount.name", spec_of(pod).service_account_name.clone().unwrap_or_default()),
                ("ephemeral", wanted.bound.is_none().to_string()),
            ];
            request.volume.attributes.extend(info.map(|(key, value)| (format!("{PREFIX}/{key}"), value)));
        }
        let mut tokens = BTreeMap::new();
        for asked in spec.token_requests.iter().flatten() {
            let token = self.sources.tokens.token(pod, &asked.audience, asked.expiration_seconds).await?;
            tokens
                .insert(&asked.audience, json!({"token": token.text, "expirationTimestamp": token.expires}));
        }
        let place = match spec.service_account_token_in_secrets {
            Some(true) => &mut request.options.secrets.0,
            _ => &mut request.volume.attributes,
        };
        place.extend(
            (!tokens.is_empty())
                .then(|| (format!("{PREFIX}/serviceAccount.tokens"), json!(tokens).to_string())),
        );
        Ok(())
    }
}
