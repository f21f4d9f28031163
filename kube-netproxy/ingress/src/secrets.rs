//! Reads the certificates of Secrets.

use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::Ingress;
use kube_ctrl_informer::Key;
use rustls::sign::CertifiedKey;

use crate::certificates::certified;
use crate::ownership::{Api, Certificate, Claim, Claimant};

/// Secrets that have been read, so that each version is read once, and one that makes no sense changes nothing.
#[derive(Debug, Default)]
pub(crate) struct Read(HashMap<Key, (String, Option<Arc<CertifiedKey>>)>);

impl Read {
    /// What a Secret holds, for a Gateway.
    pub(crate) fn one(&mut self, key: &Key, secret: &Secret) -> Option<Arc<CertifiedKey>> {
        let mut read = HashMap::new();
        let certificate = self.read(key, secret, &mut read);
        self.0.extend(read);
        certificate
    }

    /// Forgets Secrets that are gone.
    pub(crate) fn retain(&mut self, exists: impl Fn(&Key) -> bool) {
        self.0.retain(|key, _| exists(key));
    }

    /// The certificates of Ingresses.
    pub(crate) fn hosts(
        &mut self,
        ingresses: &[Arc<Ingress>],
        find: &dyn Fn(&Key) -> Option<Arc<Secret>>,
    ) -> Vec<Certificate> {
        let (mut hosts, mut wanted) = (Vec::new(), HashMap::new());
        for ingress in ingresses {
            let Some(spec) = &ingress.spec else { continue };
            for tls in spec.tls.iter().flatten() {
                let Some(name) = &tls.secret_name else { continue };
                let key = Key::new(ingress.metadata.namespace.clone().unwrap_or_default(), name);
                let Some(secret) = find(&key) else { continue };
                let certificate = self.read(&key, &secret, &mut wanted);
                let Some(certificate) = certificate else { continue };
                // Without names it is for all hosts of the rules.
                let named: Vec<_> = tls.hosts.iter().flatten().collect();
                let ruled = spec.rules.iter().flatten().filter_map(|rule| rule.host.as_ref());
                let names = if named.is_empty() { ruled.collect() } else { named };
                let claimant = Arc::new(Claimant::new(Api::Ingress, &**ingress));
                let claims =
                    names.iter().filter(|host| !host.is_empty()).map(|host| Claim::new(host, &claimant));
                hosts.extend(claims.map(|claim| Certificate { claim, key: certificate.clone() }));
            }
        }
        self.0 = wanted;
        hosts
    }

    fn read(
        &self,
        key: &Key,
        secret: &Secret,
        wanted: &mut HashMap<Key, (String, Option<Arc<CertifiedKey>>)>,
    ) -> Option<Arc<CertifiedKey>> {
        let version = secret.metadata.resource_version.clone().unwrap_or_default();
        let known = wanted.get(key).or_else(|| self.0.get(key)).cloned();
        let entry = match known {
            Some(known) if known.0 == version => known,
            known => {
                let data = |name: &str| {
                    secret.data.as_ref().and_then(|data| data.get(name)).map_or(&[][..], |bytes| &bytes.0)
                };
                let read = certified(data("tls.crt"), data("tls.key"));
                let before = known.and_then(|(_, certificate)| certificate);
                let read = read.map(Some).unwrap_or_else(|error| {
                    tracing::warn!(secret = %key, %error, "invalid TLS Secret, keeping the previous certificate");
                    before
                });
                (version, read)
            }
        };
        wanted.insert(key.clone(), entry.clone());
        entry.1
    }
}
