//! Parses and caches the certificates of TLS Secrets.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::{Ingress, IngressTLS};
use kube_ctrl_informer::Key;
use rustls::sign::CertifiedKey;

use super::certificates::parse_certified_key;
use super::ownership::{HostClaim, HostClaimCertificate, HostClaimSource, HostClaimant};
use crate::annotations::canary::is_canary;
use crate::error::Error;
use crate::resources::events::WarningEvent;
use crate::resources::ingress::{ingress_namespace, named_hosts, tls_entries, tls_hosts};

/// Caches parsed TLS Secrets by resourceVersion, so that each version is parsed once and an invalid version
/// keeps the previous certificate.
#[derive(Debug, Default)]
pub(crate) struct CertificateCache(HashMap<Key, ParsedSecret>);

/// The result of parsing one version of a TLS Secret.
#[derive(Debug, Clone)]
pub(crate) struct ParsedSecret {
    version: Option<String>,
    /// The certificate of the latest valid version.
    pub(crate) certificate: Option<Arc<CertifiedKey>>,
    /// The message for an Event or a condition, if this version is invalid or the Secret is missing.
    pub(crate) problem: Option<String>,
}

impl CertificateCache {
    /// Parses the current version of the Secret `key`, unless it is cached. `secret` is `None` if it is missing.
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
        let mut certificates = Vec::new();
        let mut in_use = HashSet::new();

        for ingress in ingresses.iter().filter(|ingress| !is_canary(ingress)) {
            for tls in tls_entries(ingress) {
                let Some(key) = secret_key(ingress, tls) else { continue };
                let Some(secret) = find(&key) else { continue };
                let parsed = self.get(&key, Some(&secret));
                in_use.insert(key);

                let Some(certificate) = parsed.certificate else { continue };
                let claimant = Arc::new(HostClaimant::new(HostClaimSource::Ingress, &**ingress));
                for host in certificate_hosts(ingress, tls) {
                    let claim = HostClaim::new(host, &claimant);
                    certificates.push(HostClaimCertificate { claim, key: certificate.clone() });
                }
            }
        }

        self.retain(|key| in_use.contains(key));
        certificates
    }

    /// Returns a problem for each Secret of an Ingress that [`Self::for_ingresses`] found missing or invalid.
    pub(crate) fn problems(&self, ingress: &Ingress) -> Vec<WarningEvent> {
        let mut problems = Vec::new();
        if is_canary(ingress) {
            return problems;
        }

        for key in tls_entries(ingress).iter().filter_map(|tls| secret_key(ingress, tls)) {
            let Some(parsed) = self.0.get(&key) else {
                problems.push(WarningEvent::new("SecretNotFound", not_found(&key)));
                continue;
            };
            if let Some(problem) = &parsed.problem {
                problems.push(WarningEvent::new("InvalidSecret", problem.clone()));
            }
        }
        problems
    }
}

impl ParsedSecret {
    /// Parses a version of a Secret. If it is invalid, the `previous` certificate stays in use.
    fn new(key: &Key, secret: &Secret, previous: Option<Arc<CertifiedKey>>) -> Self {
        let version = secret.metadata.resource_version.clone();

        match parse_certified_key(secret_data(secret, "tls.crt"), secret_data(secret, "tls.key")) {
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

/// Returns the Secret of a `spec.tls` entry. An entry without a name asks for the default certificate.
fn secret_key(ingress: &Ingress, tls: &IngressTLS) -> Option<Key> {
    let name = tls.secret_name.as_deref().filter(|name| !name.is_empty())?;
    Some(Key::new(ingress_namespace(ingress), name))
}

/// Returns the hosts of a `spec.tls` entry. One that lists none applies to all hosts in the Ingress's rules.
fn certificate_hosts<'i>(ingress: &'i Ingress, tls: &'i IngressTLS) -> Vec<&'i str> {
    let listed = tls_hosts(tls);
    if listed.is_empty() {
        return named_hosts(ingress).collect();
    }
    listed.iter().map(String::as_str).filter(|host| !host.is_empty()).collect()
}

/// Returns the value under a key of a Secret, which is empty if the key is missing.
fn secret_data<'s>(secret: &'s Secret, key: &str) -> &'s [u8] {
    let value = secret.data.as_ref().and_then(|data| data.get(key));
    value.map_or_default(|bytes| bytes.0.as_slice())
}

fn not_found(key: &Key) -> String {
    // The proxy watches only TLS Secrets, so it cannot tell these two causes apart.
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
