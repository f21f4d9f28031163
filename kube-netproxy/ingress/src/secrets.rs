//! Parses and caches the certificates of TLS Secrets.

use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::Ingress;
use kube_ctrl_informer::Key;
use rustls::sign::CertifiedKey;

use crate::certificates::parse_certified_key;
use crate::ownership::{HostClaim, HostClaimCertificate, HostClaimSource, HostClaimant};

/// Caches parsed TLS Secrets by resourceVersion, so that each version is parsed once and an invalid version
/// keeps the previous certificate.
#[derive(Debug, Default)]
pub(crate) struct CertificateCache(HashMap<Key, (String, Option<Arc<CertifiedKey>>)>);

impl CertificateCache {
    /// Returns the certificate of a single Secret, for a Gateway listener.
    pub(crate) fn get(&mut self, key: &Key, secret: &Secret) -> Option<Arc<CertifiedKey>> {
        let mut loaded = HashMap::new();
        let certificate = self.load(key, secret, &mut loaded);
        self.0.extend(loaded);
        certificate
    }

    /// Evicts the Secrets that no longer exist.
    pub(crate) fn retain(&mut self, exists: impl Fn(&Key) -> bool) {
        self.0.retain(|key, _| exists(key));
    }

    /// Returns the certificates of the given Ingresses, one per host.
    pub(crate) fn for_ingresses(
        &mut self,
        ingresses: &[Arc<Ingress>],
        find: &dyn Fn(&Key) -> Option<Arc<Secret>>,
    ) -> Vec<HostClaimCertificate> {
        let mut hosts = Vec::new();
        let mut in_use = HashMap::new();
        for ingress in ingresses {
            let Some(spec) = &ingress.spec else { continue };
            for tls in spec.tls.iter().flatten() {
                let Some(name) = &tls.secret_name else { continue };
                let key = Key::new(ingress.metadata.namespace.clone().unwrap_or_default(), name);
                let Some(secret) = find(&key) else { continue };
                let certificate = self.load(&key, &secret, &mut in_use);
                let Some(certificate) = certificate else { continue };
                // A TLS entry without hosts applies to all hosts in the Ingress's rules.
                let tls_hosts: Vec<_> = tls.hosts.iter().flatten().collect();
                let rule_hosts = spec.rules.iter().flatten().filter_map(|rule| rule.host.as_ref());
                let names = if tls_hosts.is_empty() { rule_hosts.collect() } else { tls_hosts };
                let claimant = Arc::new(HostClaimant::new(HostClaimSource::Ingress, &**ingress));
                let claims =
                    names.iter().filter(|host| !host.is_empty()).map(|host| HostClaim::new(host, &claimant));
                hosts.extend(claims.map(|claim| HostClaimCertificate { claim, key: certificate.clone() }));
            }
        }
        self.0 = in_use;
        hosts
    }

    fn load(
        &self,
        key: &Key,
        secret: &Secret,
        in_use: &mut HashMap<Key, (String, Option<Arc<CertifiedKey>>)>,
    ) -> Option<Arc<CertifiedKey>> {
        let version = secret.metadata.resource_version.clone().unwrap_or_default();
        let cached = in_use.get(key).or_else(|| self.0.get(key)).cloned();
        let entry = match cached {
            Some(cached) if cached.0 == version => cached,
            cached => {
                let data = |name: &str| {
                    secret.data.as_ref().and_then(|data| data.get(name)).map_or(&[][..], |bytes| &bytes.0)
                };
                let parsed = parse_certified_key(data("tls.crt"), data("tls.key"));
                let previous = cached.and_then(|(_, certificate)| certificate);
                let parsed = parsed.map(Some).unwrap_or_else(|error| {
                    tracing::warn!(secret = %key, %error, "invalid TLS Secret, keeping the previous certificate");
                    previous
                });
                (version, parsed)
            }
        };
        in_use.insert(key.clone(), entry.clone());
        entry.1
    }
}
