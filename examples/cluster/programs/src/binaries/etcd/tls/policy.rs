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

impl TlsPolicy {
    /// Sets the minimum TLS version by name.
    pub(crate) fn set_min_version(&mut self, name: &str) -> Result<(), String> {
        self.min_version = version(name)?;
        Ok(())
    }

    /// Sets the maximum TLS version by name.
    pub(crate) fn set_max_version(&mut self, name: &str) -> Result<(), String> {
        self.max_version = version(name)?;
        Ok(())
    }

    /// Sets the allowed cipher suites by their Go names.
    pub(crate) fn set_suites(&mut self, names: &[String]) -> Result<(), String> {
        let provider = kube_shared_transport::crypto_provider();
        let names: Vec<String> = names.iter().map(|name| iana_name(name)).collect();
        for name in &names {
            let is_insecure = INSECURE_SUITE_PATTERNS.iter().any(|part| name.contains(part));
            if !is_insecure && !provider.cipher_suites.iter().any(|suite| go_name(suite) == *name) {
                return Err(format!("unexpected TLS cipher suite {name:?}"));
            }
        }
        self.suites = names;
        Ok(())
    }

    /// Rejects conflicting versions and suites, with etcd's error messages.
    pub(crate) fn check(&self) -> Result<(), String> {
        if let (Some(min), Some(max)) = (self.min_version, self.max_version)
            && u16::from(min) > u16::from(max)
        {
            let min = version_name(min);
            let max = version_name(max);
            return Err(format!("min version ({min}) is greater than max version ({max})"));
        }
        if self.min_version == Some(ProtocolVersion::TLSv1_3) && !self.suites.is_empty() {
            return Err("cipher suites cannot be configured when only TLS1.3 is enabled".into());
        }
        Ok(())
    }

    pub(super) fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let within = |version: &&SupportedProtocolVersion| {
            let version = u16::from(version.version);
            self.min_version.is_none_or(|min| u16::from(min) <= version)
                && self.max_version.is_none_or(|max| version <= u16::from(max))
        };
        [&TLS13, &TLS12].into_iter().filter(within).collect()
    }

    pub(super) fn provider(&self) -> CryptoProvider {
        let mut provider = kube_shared_transport::crypto_provider();
        if !self.suites.is_empty() {
            let is_chosen = |suite: &rustls::SupportedCipherSuite| {
                suite.tls13().is_some() || self.suites.contains(&go_name(suite))
            };
            provider.cipher_suites.retain(is_chosen);
        }
        provider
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

fn version(name: &str) -> Result<Option<ProtocolVersion>, String> {
    match name {
        "" => Ok(None),
        "TLS1.2" => Ok(Some(ProtocolVersion::TLSv1_2)),
        "TLS1.3" => Ok(Some(ProtocolVersion::TLSv1_3)),
        _ => Err(format!("unexpected TLS version {name:?} (must be one of: TLS1.2, TLS1.3)")),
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
