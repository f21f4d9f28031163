//! Fetches the contents of volumes: ConfigMaps, Secrets, trust bundles, tokens and certificates.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, Volume};
use kube::Client;

use super::MountError;
use super::{
    certificate::{PodCertificateKey, PodCertificateManager},
    payload::{VolumePayloadInputs, payload, volume_references},
    token::{ServiceAccountToken, TokenManager},
};
use crate::{
    Clock, Error, Result,
    pod::{downward_api::DownwardApiContext, spec::pod_ref},
    state::objects::{ObjectDependency, ReferencedObjectManager},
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

    /// Returns the inputs that these volumes need, and the time at which the first of them must be renewed.
    pub(super) async fn fetch_inputs(
        &self,
        pod: &Pod,
        volumes: &[Volume],
        fields: DownwardApiContext,
    ) -> Result<(VolumePayloadInputs, Option<Timestamp>), MountError> {
        let namespace = pod_ref(pod).namespace;
        let mut inputs = VolumePayloadInputs { fields, ..VolumePayloadInputs::default() };
        for reference in volumes.iter().flat_map(volume_references).collect::<BTreeSet<_>>() {
            match reference {
                ObjectDependency::ConfigMap(name) => {
                    let found = self.objects.config_map(&namespace, &name).await?;
                    inputs.config_maps.insert(name, found);
                }
                ObjectDependency::Secret(name) => {
                    let found = self.objects.secret(&namespace, &name).await?;
                    inputs.secrets.insert(name, found);
                }
                ObjectDependency::TrustBundles => inputs.trust_bundles = self.objects.trust_bundles().await?,
            }
        }
        let renew = self.fetch_tokens(pod, volumes, &mut inputs).await?;
        self.fetch_certificates(pod, volumes, &mut inputs).await?;
        let renew = inputs.credentials.values().map(|credential| credential.renew_at).chain(renew).min();
        Ok((inputs, renew))
    }

    async fn fetch_certificates(
        &self,
        pod: &Pod,
        volumes: &[Volume],
        inputs: &mut VolumePayloadInputs,
    ) -> Result<(), MountError> {
        for volume in volumes {
            for (index, part) in volume.projected.iter().flat_map(|p| p.sources.iter().flatten()).enumerate()
            {
                let Some(source) = &part.pod_certificate else { continue };
                let key = PodCertificateKey { pod_uid: pod_ref(pod).uid, volume: volume.name.clone(), index };
                let credential = Box::pin(self.certificates.credential(pod, key, source)).await;
                let credential = credential.map_err(|error| MountError::Other(error).for_volume(volume))?;
                inputs.credentials.insert((volume.name.clone(), index), credential);
            }
        }
        Ok(())
    }

    /// Checks the volumes of a pod on a simulated node, which writes no files: fails as a mount would if a
    /// ConfigMap, Secret or key is missing. Volumes with a ServiceAccount token or a pod certificate are
    /// skipped, because nothing would read them.
    pub(super) async fn check(&self, pod: &Pod, fields: DownwardApiContext) -> Result<(), MountError> {
        let has_token = |volume: &Volume| {
            let mut parts = volume.projected.iter().flat_map(|p| p.sources.iter().flatten());
            parts.any(|part| part.service_account_token.is_some() || part.pod_certificate.is_some())
        };
        let all = super::used_volumes(pod);
        let volumes =
            Vec::from_iter(all.filter(|v| !has_token(v) && !volume_references(v).is_empty()).cloned());
        let (inputs, _) = self.fetch_inputs(pod, &volumes, fields).await?;
        volumes.iter().try_for_each(|volume| {
            payload(pod, volume, &inputs)
                .map(drop)
                .map_err(|error| MountError::Other(error).for_volume(volume))
        })
    }

    async fn fetch_tokens(
        &self,
        pod: &Pod,
        volumes: &[Volume],
        inputs: &mut VolumePayloadInputs,
    ) -> Result<Option<Timestamp>, MountError> {
        let mut earliest: Option<Timestamp> = None;
        for volume in volumes {
            for part in volume.projected.iter().flat_map(|p| p.sources.iter().flatten()) {
                let Some(source) = &part.service_account_token else { continue };
                let failed = |e: Error| {
                    MountError::Mount(format!(
                        "SetUp failed for volume {:?} : failed to fetch token: {e}",
                        volume.name
                    ))
                };
                let token = self.tokens.token(
                    pod,
                    source.audience.as_deref().unwrap_or_default(),
                    source.expiration_seconds,
                );
                let ServiceAccountToken { text: token, renew_at: renew, .. } = token.await.map_err(failed)?;
                earliest = Some(earliest.map_or(renew, |r| r.min(renew)));
                inputs.tokens.insert((volume.name.clone(), source.path.clone()), token);
            }
        }
        Ok(earliest)
    }

    /// Drops the cached tokens and certificates of a pod.
    pub(super) fn forget(&self, uid: &str) {
        self.tokens.forget(uid);
        self.certificates.forget(uid);
    }
}
