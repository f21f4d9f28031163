//! Restricts the TLS versions and cipher suites.

use rustls::crypto::CryptoProvider;
use rustls::version::{TLS12, TLS13};
use rustls::{ProtocolVersion, SupportedProtocolVersion};

/// The allowed TLS versions and cipher suites.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TlsPolicy {
    min_version: Option<ProtocolVersion>,
    max_version: Option<ProtocolVersion>,
    /// The allowed TLS 1.2 suites, or empty for all. As in etcd, TLS 1.3 suites are not configurable.
    suites: Vec<String>,
}

/// Name fragments of insecure cipher suites that Go knows. They are accepted in the flag but never negotiated.
const INSECURE_SUITE_PATTERNS: [&str; 2] = ["_CBC_", "TLS_RSA_"];

/// An invalid choice of TLS versions or cipher suites. The messages are etcd's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsPolicyError {
    #[error("unexpected TLS version {0:?} (must be one of: TLS1.2, TLS1.3)")]
    UnknownVersion(String),
    #[error("unexpected TLS cipher suite {0:?}")]
    UnknownCipherSuite(String),
    #[error("min version ({min}) is greater than max version ({max})")]
    EmptyVersionRange { min: &'static str, max: &'static str },
    #[error("cipher suites cannot be configured when only TLS1.3 is enabled")]
    CipherSuitesWithoutTls12,
}

impl TlsPolicy {
    /// Sets the minimum TLS version by name.
    pub(crate) fn set_min_version(&mut self, name: &str) -> Result<(), TlsPolicyError> {
        self.min_version = parse_version(name)?;
        Ok(())
    }

    /// Sets the maximum TLS version by name.
    pub(crate) fn set_max_version(&mut self, name: &str) -> Result<(), TlsPolicyError> {
        self.max_version = parse_version(name)?;
        Ok(())
    }

    /// Sets the allowed cipher suites by their Go names.
    pub(crate) fn set_suites(&mut self, names: &[String]) -> Result<(), TlsPolicyError> {
        let provider = kube_shared_transport::crypto_provider();
        let names: Vec<String> = names.iter().map(|name| iana_name(name)).collect();
        for name in &names {
            let is_insecure = INSECURE_SUITE_PATTERNS.iter().any(|part| name.contains(part));
            let is_supported = provider.cipher_suites.iter().any(|suite| go_name(suite) == *name);
            if !is_insecure && !is_supported {
                return Err(TlsPolicyError::UnknownCipherSuite(name.clone()));
            }
        }

        self.suites = names;
        Ok(())
    }

    /// Rejects conflicting versions and suites.
    pub(crate) fn check(&self) -> Result<(), TlsPolicyError> {
        if let (Some(min), Some(max)) = (self.min_version, self.max_version)
            && u16::from(min) > u16::from(max)
        {
            return Err(TlsPolicyError::EmptyVersionRange { min: version_name(min), max: version_name(max) });
        }
        if self.min_version == Some(ProtocolVersion::TLSv1_3) && !self.suites.is_empty() {
            return Err(TlsPolicyError::CipherSuitesWithoutTls12);
        }
        Ok(())
    }

    /// Returns the allowed TLS versions, newest first.
    pub(super) fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        [&TLS13, &TLS12].into_iter().filter(|supported| self.allows_version(supported.version)).collect()
    }

    /// Returns a crypto provider that offers only the allowed cipher suites.
    pub(super) fn provider(&self) -> CryptoProvider {
        let mut provider = kube_shared_transport::crypto_provider();
        provider.cipher_suites.retain(|suite| self.allows_suite(suite));
        provider
    }

    fn allows_version(&self, version: ProtocolVersion) -> bool {
        let version = u16::from(version);
        self.min_version.is_none_or(|min| u16::from(min) <= version)
            && self.max_version.is_none_or(|max| version <= u16::from(max))
    }

    fn allows_suite(&self, suite: &rustls::SupportedCipherSuite) -> bool {
        self.suites.is_empty() || suite.tls13().is_some() || self.suites.contains(&go_name(suite))
    }
}

/// Returns Go's name for a cipher suite, which has `TLS_` where rustls has `TLS13_`.
fn go_name(suite: &rustls::SupportedCipherSuite) -> String {
    let name = suite.suite().as_str().unwrap_or_default();
    name.replace("TLS13_", "TLS_")
}

/// Returns a cipher suite's IANA name. Go also has legacy names without the hash suffix for two ChaCha20 suites.
fn iana_name(name: &str) -> String {
    let old = name.starts_with("TLS_ECDHE_") && name.ends_with("_CHACHA20_POLY1305");
    if old { format!("{name}_SHA256") } else { name.to_owned() }
}

fn version_name(version: ProtocolVersion) -> &'static str {
    if version == ProtocolVersion::TLSv1_3 { "TLS1.3" } else { "TLS1.2" }
}

fn parse_version(name: &str) -> Result<Option<ProtocolVersion>, TlsPolicyError> {
    match name {
        "" => Ok(None),
        "TLS1.2" => Ok(Some(ProtocolVersion::TLSv1_2)),
        "TLS1.3" => Ok(Some(ProtocolVersion::TLSv1_3)),
        _ => Err(TlsPolicyError::UnknownVersion(name.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(limits: &TlsPolicy) -> Vec<String> {
        limits.provider().cipher_suites.iter().map(go_name).collect()
    }

    #[test]
    fn tls_versions_and_cipher_suites_follow_flags() {
        let mut limits = TlsPolicy::default();
        assert_eq!(limits.versions().len(), 2);
        limits.set_min_version("TLS1.3").unwrap();
        assert_eq!(limits.versions(), [&TLS13]);
        limits.set_min_version("TLS1.2").unwrap();
        limits.set_max_version("TLS1.2").unwrap();
        assert_eq!(limits.versions(), [&TLS12]);
        let suite = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256".to_owned();
        limits.set_suites(std::slice::from_ref(&suite)).unwrap();
        let enabled = names(&limits);
        assert!(
            enabled.contains(&suite) && enabled.len() < names(&TlsPolicy::default()).len(),
            "{enabled:?}"
        );
        limits.set_suites(&["TLS_RSA_WITH_AES_128_CBC_SHA".into()]).unwrap();
        assert!(names(&limits).iter().all(|name| !name.contains("_WITH_")), "nothing is left of TLS 1.2");
        limits.set_suites(&["TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305".into()]).unwrap();
        assert!(names(&limits).contains(&"TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256".to_owned()));
        assert!(limits.set_suites(&["abc".into()]).is_err());
        assert!(limits.set_min_version("TLS1.1").is_err());
    }
}
