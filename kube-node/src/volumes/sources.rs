//! What the content of volumes comes from: objects, tokens and certificates.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, Volume};
use kube::Client;

use super::{
    certificate::Certificates,
    collect::{Inputs, payload, volume_references},
    token::{Token, Tokens},
};
use crate::{
    Clock, Error, Result,
    objects::{Objects, Reference},
    pod::{fields::FieldContext, spec::pod_ref},
};

/// Asks the API server for what volumes are made from.
pub(super) struct Sources {
    objects: Objects,
    pub(super) tokens: Tokens,
    certificates: Certificates,
}

impl Sources {
    pub(super) fn new(client: Client, clock: Clock, objects: Objects) -> Self {
        Self {
            objects,
            tokens: Tokens::new(client.clone(), clock),
            certificates: Certificates::new(client, clock),
        }
    }

    /// What these volumes need, and when it should be asked for again.
    pub(super) async fn inputs(
        &self,
        pod: &Pod,
        volumes: &[Volume],
        fields: FieldContext,
    ) -> Result<(Inputs, Option<Timestamp>)> {
        let namespace = pod_ref(pod).namespace;
        let mut inputs = Inputs { fields, ..Inputs::default() };
        for reference in volumes.iter().flat_map(volume_references).collect::<BTreeSet<_>>() {
            match reference {
                Reference::ConfigMap(name) => {
                    let found = self.objects.config_map(&namespace, &name).await?;
                    inputs.config_maps.insert(name, found);
                }
                Reference::Secret(name) => {
                    let found = self.objects.secret(&namespace, &name).await?;
                    inputs.secrets.insert(name, found);
                }
                Reference::TrustBundles => inputs.trust_bundles = self.objects.trust_bundles().await?,
            }
        }
        let renew = self.tokens(pod, volumes, &mut inputs).await?;
        self.certificates(pod, volumes, &mut inputs).await?;
        let renew = inputs.credentials.values().map(|credential| credential.renew).chain(renew).min();
        Ok((inputs, renew))
    }

    async fn certificates(&self, pod: &Pod, volumes: &[Volume], inputs: &mut Inputs) -> Result<()> {
        for volume in volumes {
            for (place, part) in volume.projected.iter().flat_map(|p| p.sources.iter().flatten()).enumerate()
            {
                let Some(source) = &part.pod_certificate else { continue };
                let key = (pod_ref(pod).uid, volume.name.clone(), place);
                let credential = Box::pin(self.certificates.credential(pod, key, source)).await;
                let credential = credential.map_err(|error| setup_failed(volume, &error))?;
                inputs.credentials.insert((volume.name.clone(), place), credential);
            }
        }
        Ok(())
    }

    /// Fails as a mount would when a ConfigMap, a Secret or a key is missing, for a node that writes no files. Volumes with a service
    /// account token or a pod certificate are left out: nothing would read them.
    pub(super) async fn check(&self, pod: &Pod, fields: FieldContext) -> Result<()> {
        let has_token = |volume: &Volume| {
            let mut parts = volume.projected.iter().flat_map(|p| p.sources.iter().flatten());
            parts.any(|part| part.service_account_token.is_some() || part.pod_certificate.is_some())
        };
        let all = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let volumes =
            Vec::from_iter(all.filter(|v| !has_token(v) && !volume_references(v).is_empty()).cloned());
        let (inputs, _) = self.inputs(pod, &volumes, fields).await?;
        volumes.iter().try_for_each(|volume| {
            payload(pod, volume, &inputs).map(drop).map_err(|e| setup_failed(volume, &e))
        })
    }

    async fn tokens(&self, pod: &Pod, volumes: &[Volume], inputs: &mut Inputs) -> Result<Option<Timestamp>> {
        let mut earliest: Option<Timestamp> = None;
        for volume in volumes {
            for part in volume.projected.iter().flat_map(|p| p.sources.iter().flatten()) {
                let Some(source) = &part.service_account_token else { continue };
                let failed = |e: Error| {
                    Error::Failed(format!(
                        "MountVolume.SetUp failed for volume {:?} : failed to fetch token: {e}",
                        volume.name
                    ))
                };
                let token = self.tokens.token(
                    pod,
                    source.audience.as_deref().unwrap_or_default(),
                    source.expiration_seconds,
                );
                let Token { text: token, renew, .. } = token.await.map_err(failed)?;
                earliest = Some(earliest.map_or(renew, |r| r.min(renew)));
                inputs.tokens.insert((volume.name.clone(), source.path.clone()), token);
            }
        }
        Ok(earliest)
    }

    /// Forgets what was only for this pod.
    pub(super) fn forget(&self, uid: &str) {
        self.tokens.forget(uid);
        self.certificates.forget(uid);
    }
}

/// The error of a volume, as upstream's `FailedMount` event has it.
pub(super) fn setup_failed(volume: &Volume, error: &Error) -> Error {
    Error::Failed(match error.to_string() {
        // A driver's error names its step already.
        text if text.starts_with("MountVolume.") => text,
        text => format!("MountVolume.SetUp failed for volume {:?} : {text}", volume.name),
    })
}
