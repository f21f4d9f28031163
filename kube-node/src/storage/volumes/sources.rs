//! Fetches the contents of volumes: ConfigMaps, Secrets, trust bundles, tokens and certificates.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, Volume};
use kube::Client;

use super::{
    MountError,
    certificate::{PodCertificateKey, PodCertificateManager},
    payload::{VolumePayloadInputs, projections, volume_references},
    token::TokenManager,
};
use crate::{
    Clock, Result,
    pod::{downward_api::DownwardApiContext, spec::pod_ref, uid::PodUid},
    state::{objects::ReferencedObjectManager, pod_data::PodDataLimiter},
};

/// Fetches the objects, tokens and certificates for volumes from the API server.
pub(super) struct VolumeContentFetcher {
    objects: ReferencedObjectManager,
    pub(super) tokens: TokenManager,
    certificates: PodCertificateManager,
}

impl VolumeContentFetcher {
    pub(super) fn new(client: Client, clock: Clock, objects: ReferencedObjectManager) -> Self {
        Self {
            objects,
            tokens: TokenManager::new(client.clone(), clock),
            certificates: PodCertificateManager::new(client, clock),
        }
    }

    /// Returns the inputs that a volume needs, and the time at which the first of them must be renewed.
    pub(super) async fn fetch_inputs(
        &self,
        pod: &Pod,
        volume: &Volume,
        fields: DownwardApiContext,
        limiter: &PodDataLimiter,
    ) -> Result<(VolumePayloadInputs, Option<Timestamp>), MountError> {
        let mut inputs = VolumePayloadInputs { fields, ..VolumePayloadInputs::default() };
        let renew = self.fetch_tokens(pod, volume, &mut inputs).await?;
        self.fetch_certificates(pod, volume, &mut inputs).await?;
        let renew = inputs.credentials.values().map(|credential| credential.renew_at).chain(renew).min();

        // The objects come last, so that their permit is not held while a webhook or a signer is awaited.
        let references = volume_references(volume).into_iter().collect();
        inputs.objects = self.objects.fetch(&pod_ref(pod).namespace, references, limiter).await?;
        Ok((inputs, renew))
    }

    async fn fetch_certificates(
        &self,
        pod: &Pod,
        volume: &Volume,
        inputs: &mut VolumePayloadInputs,
    ) -> Result<(), MountError> {
        for (index, part) in projections(volume).iter().enumerate() {
            let Some(source) = &part.pod_certificate else { continue };
            let key = PodCertificateKey { pod_uid: PodUid::of(pod), volume: volume.name.clone(), index };
            let credential = Box::pin(self.certificates.credential(pod, key, source)).await;
            let credential = credential.map_err(|error| MountError::Other(error).for_volume(volume))?;
            inputs.credentials.insert((volume.name.clone(), index), credential);
        }
        Ok(())
    }

    async fn fetch_tokens(
        &self,
        pod: &Pod,
        volume: &Volume,
        inputs: &mut VolumePayloadInputs,
    ) -> Result<Option<Timestamp>, MountError> {
        let mut earliest: Option<Timestamp> = None;
        for part in projections(volume) {
            let Some(source) = &part.service_account_token else { continue };
            let audience = source.audience.as_deref().unwrap_or_default();
            let token = self.tokens.token(pod, audience, source.expiration_seconds).await;
            let token = token.map_err(|cause| MountError::Token { volume: volume.name.clone(), cause })?;

            if earliest.is_none_or(|time| token.renew_at < time) {
                earliest = Some(token.renew_at);
            }
            inputs.tokens.insert((volume.name.clone(), source.path.clone()), token.text);
        }
        Ok(earliest)
    }

    /// Drops the cached tokens and certificates of a pod.
    pub(super) fn forget(&self, uid: &str) {
        self.tokens.forget(uid);
        self.certificates.forget(uid);
    }
}
