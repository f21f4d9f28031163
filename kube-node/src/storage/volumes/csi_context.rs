//! The inputs of CSI calls that come from the API server: publish context, secrets, pod info and
//! ServiceAccount tokens.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Secret, SecretReference};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kube::Api;
use serde_json::json;

use super::manager::VolumeManager;
use super::publishing::CsiPodVolume;
use super::vol_data::{self, CsiVolumeData};
use super::volume_limit;
use crate::{
    Error, Result,
    pod::spec::spec_of,
    seam::{PublishVolume, Secrets},
};

const PREFIX: &str = "csi.storage.k8s.io";

impl VolumeManager {
    /// Waits until the volume is attached to this node and marked as in use, and returns the publish context
    /// from its VolumeAttachment.
    pub(super) async fn wait_for_attachment(
        &self,
        csi_volume: &CsiPodVolume<'_>,
    ) -> Result<BTreeMap<String, String>> {
        let vol_data = &csi_volume.vol_data;
        let CsiVolumeData { driver_name, volume_handle, .. } = vol_data;
        let name = format!(
            "csi-{}",
            vol_data::sha256_hex(&format!("{volume_handle}{driver_name}{}", self.config.node_name))
        );
        if let Err(error) = self.attached.wait(&vol_data.unique_name()).await {
            return Err(self.check_volume_limit(csi_volume, &name).await.unwrap_or(error));
        }
        let attachment = Api::<VolumeAttachment>::all(self.client.clone()).get(&name).await;
        let attachment = match attachment {
            // A built-in storage plugin may have no VolumeAttachment, because the embedding application can
            // attach volumes in its own way.
            Err(kube::Error::Api(status)) if status.code == 404 && csi_volume.driver.is_built_in() => {
                return Ok(BTreeMap::new());
            }
            found => found?,
        };

        let is_deleted = attachment.metadata.deletion_timestamp.is_some();
        match attachment.status {
            Some(status) if status.attached && !is_deleted => {
                Ok(status.attachment_metadata.unwrap_or_default())
            }
            _ => Err(Error::Failed(format!("VolumeAttachment {name} is not attached, or is being deleted"))),
        }
    }

    /// Checks whether a VolumeAttachment has failed because the node is full, if the driver's limit is mutable.
    /// If so, updates the limit and returns the error that fails the pod.
    async fn check_volume_limit(&self, csi_volume: &CsiPodVolume<'_>, attachment: &str) -> Option<Error> {
        let is_mutable = volume_limit::update_period(&csi_volume.policy.0).is_some();
        if !is_mutable {
            return None;
        }
        let limit = csi_volume.driver.limit.as_ref()?;

        // If the VolumeAttachment cannot be read, the caller reports its own error.
        let attachment = Api::<VolumeAttachment>::all(self.client.clone()).get(attachment).await.ok()?;
        let error = volume_limit::exhaustion_error(&attachment)?;
        limit.update_now().await;
        Some(error)
    }

    /// Fetches the Secret that a volume names for a CSI call, if it names one.
    pub(super) async fn secrets(&self, reference: Option<&SecretReference>) -> Result<Secrets> {
        let Some(reference) = reference else { return Ok(Secrets::default()) };
        let namespace = reference.namespace.as_deref().unwrap_or_default();
        let name = reference.name.as_deref().unwrap_or_default();

        let secret = Api::<Secret>::namespaced(self.client.clone(), namespace).get(name).await;
        let secret = secret.map_err(|error| {
            Error::Failed(format!("failed to get secret {namespace}/{name}: {}", Error::from(error)))
        })?;
        let data = secret.data.into_iter().flatten();
        Ok(Secrets(data.map(|(key, value)| (key, String::from_utf8_lossy_owned(value.0))).collect()))
    }

    /// Adds the pod info and tokens that the CSIDriver requests with `podInfoOnMount` and `tokenRequests`.
    pub(super) async fn add_pod_info(
        &self,
        csi_volume: &CsiPodVolume<'_>,
        request: &mut PublishVolume,
    ) -> Result<()> {
        let spec = &csi_volume.policy.0;
        let pod = csi_volume.pod_volume.pod;
        if spec.pod_info_on_mount == Some(true) {
            let info = [
                ("pod.name", request.pod.name.clone()),
                ("pod.namespace", request.pod.namespace.clone()),
                ("pod.uid", request.pod.uid.clone()),
                ("serviceAccount.name", spec_of(pod).service_account_name.clone().unwrap_or_default()),
                ("ephemeral", csi_volume.bound.is_none().to_string()),
            ];
            request.volume.attributes.extend(info.map(|(key, value)| (format!("{PREFIX}/{key}"), value)));
        }

        let mut tokens = BTreeMap::new();
        for token_request in spec.token_requests.iter().flatten() {
            let audience = &token_request.audience;
            let token = self.sources.tokens.token(pod, audience, token_request.expiration_seconds).await?;
            tokens.insert(audience, json!({"token": token.text, "expirationTimestamp": token.expires}));
        }
        if tokens.is_empty() {
            return Ok(());
        }

        let destination = if spec.service_account_token_in_secrets == Some(true) {
            &mut request.options.secrets.0
        } else {
            &mut request.volume.attributes
        };
        destination.insert(format!("{PREFIX}/serviceAccount.tokens"), json!(tokens).to_string());
        Ok(())
    }
}
