//! Parses and caches the certificates of TLS Secrets.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::Ingress;
use kube_ctrl_informer::Key;
use rustls::sign::CertifiedKey;

use super::certificates::parse_certified_key;
use super::ownership::{HostClaim, HostClaimCertificate, HostClaimSource, HostClaimant};
use crate::annotations::canary::is_canary;
use crate::error::Error;
use crate::resources::events::WarningEvent;

/// Caches parsed TLS Secrets by resourceVersion, so that each version is parsed once and an invalid version
/// keeps the previous certificate.
#[derive(Debug, Default)]
pub(crate) struct CertificateCache(HashMap<Key, ParsedSecret>);

#[derive(Debug, Clone)]
pub(crate) struct ParsedSecret {
    version: Option<String>,
    /// The certificate of the latest valid version.
    pub(crate) certificate: Option<Arc<CertifiedKey>>,
    /// The reason why this version is invalid, or the Secret is missing.
    pub(crate) problem: Option<String>,
}

impl CertificateCache {
    pub(crate) fn get(&mut self, key: &Key, secret: Option<&Secret>) -> ParsedSecret {
        let Some(secret) = secret else {
            return ParsedSecret { version: None, certificate: None, problem: Some(not_found(key)) };
        };

        let parsed = match self.0.remove(key) {
            Some(cached) if cached.version == secret.metadata.resource_version => cached,
            cached => ParsedSecret::new(key, secret, cached.and_then(|cached| cached.certificate)),
        };

        self.0.insert(key.clone(), parsed.clone());
        parsed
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
        let mut in_use = HashSet::new();
        for ingress in ingresses.iter().filter(|ingress| !is_canary(ingress)) {
            let Some(spec) = &ingress.spec else { continue };
            for tls in spec.tls.iter().flatten() {
                let Some(name) = tls.secret_name.as_ref().filter(|name| !name.is_empty()) else { continue };
                let key = Key::new(ingress.metadata.namespace.clone().unwrap_or_default(), name);
                let Some(secret) = find(&key) else { continue };
                in_use.insert(key.clone());
                let Some(certificate) = self.get(&key, Some(&secret)).certificate else { continue };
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
        self.retain(|key| in_use.contains(key));
        hosts
    }

    /// Returns a problem for each Secret of an Ingress that [`Self::for_ingresses`] found missing or invalid.
    pub(crate) fn problems(&self, ingress: &Ingress) -> Vec<WarningEvent> {
        let spec = ingress.spec.iter().filter(|_| !is_canary(ingress));
        let entries = spec.flat_map(|spec| spec.tls.iter().flatten());
        let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
        // An entry without a name asks for the default certificate.
        let names = entries.filter_map(|tls| tls.secret_name.as_ref()).filter(|name| !name.is_empty());

        let problem = |key| match self.0.get(&key) {
            Some(parsed) => Some(WarningEvent::new("InvalidSecret", parsed.problem.clone()?)),
            None => Some(WarningEvent::new("SecretNotFound", not_found(&key))),
        };
        names.map(|name| Key::new(namespace, name)).filter_map(problem).collect()
    }
}

impl ParsedSecret {
    fn new(key: &Key, secret: &Secret, previous: Option<Arc<CertifiedKey>>) -> Self {
        let version = secret.metadata.resource_version.clone();
        let data = |name: &str| {
            secret.data.as_ref().and_then(|data| data.get(name)).map_or(&[][..], |bytes| &bytes.0)
        };

        match parse_certified_key(data("tls.crt"), data("tls.key")) {
            Ok(certificate) => Self { version, certificate: Some(certificate), problem: None },
            Err(Error::Certificate(cause)) => {
                let effect = if previous.is_some() { "; its previous certificate stays in use" } else { "" };
                let problem = format!("TLS Secret {key} is invalid: {cause}{effect}");
                tracing::warn!("{problem}");
                Self { version, certificate: previous, problem: Some(problem) }
            }
        }
    }
}

/// The proxy watches only TLS Secrets, so it cannot tell these two causes apart.
fn not_found(key: &Key) -> String {
    format!("Secret {key} does not exist, or is not of type kubernetes.io/tls")
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn tls_secret_warning_names_its_cause_and_effect() {
        let generate = || rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
        let generated = generate();
        let cert = &*generated.cert.pem();
        let key = &*generated.signing_key.serialize_pem();
        let other_key = &*generate().signing_key.serialize_pem();

        let spec = json!({"tls": [{"secretName": "s"}, {"secretName": ""}]});
        let ingresses =
            [Arc::new(from_value(json!({"metadata": {"namespace": "n"}, "spec": spec})).unwrap())];
        let mut cache = CertificateCache::default();

        let versions = [
            (Some(("", key)), "no PEM certificate found"),
            (Some((cert, "")), "no unencrypted PEM private key found"),
            (Some((cert, other_key)), "the private key does not match the first certificate"),
            (Some((cert, key)), ""),
            (Some(("", key)), "no PEM certificate found; its previous certificate stays in use"),
            (None, "Secret n/s does not exist, or is not of type kubernetes.io/tls"),
        ];
        for (version, (data, expected)) in versions.into_iter().enumerate() {
            let secret = data.map(|(cert, key)| {
                let data = json!({"tls.crt": ByteString(cert.into()), "tls.key": ByteString(key.into())});
                let metadata = json!({"resourceVersion": version.to_string()});
                Arc::new(from_value(json!({"metadata": metadata, "data": data})).unwrap())
            });
            cache.for_ingresses(&ingresses, &|_| secret.clone());

            let messages = String::from_iter(cache.problems(&ingresses[0]).into_iter().map(|it| it.message));
            assert_eq!(messages.trim_start_matches("TLS Secret n/s is invalid: "), expected);
        }
    }
}
