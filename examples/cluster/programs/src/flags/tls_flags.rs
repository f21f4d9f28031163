//! Upstream's flags for a server's TLS versions, cipher suites and curves.

use kube_api::serve::TlsLimits;

/// The values of `--tls-min-version`. Versions before TLS 1.2 are accepted but never negotiated.
const VERSIONS: [&str; 4] = ["VersionTLS10", "VersionTLS11", "VersionTLS12", "VersionTLS13"];

/// The key exchange mechanisms that Go knows: three NIST curves, X25519, and three hybrids with ML-KEM.
const CURVES: [u16; 7] = [23, 24, 25, 29, 4587, 4588, 4589];

/// The flags that restrict TLS versions, cipher suites and curves.
#[derive(clap::Args, Debug)]
pub struct TlsFlags {
    /// The minimum TLS version.
    #[arg(long, default_value = "VersionTLS12", value_parser = VERSIONS, value_name = "VERSION")]
    tls_min_version: String,
    /// The allowed cipher suites for TLS 1.2 [default: all secure cipher suites].
    #[arg(long, value_delimiter = ',', value_parser = parse_cipher_suite, value_name = "NAMES")]
    tls_cipher_suites: Vec<String>,
    /// The allowed key exchange mechanisms, by number: 29 (X25519), 23 (P-256), 24 (P-384). P-521 and the ML-KEM
    /// hybrids may be listed too, but are never negotiated [default: 29,23,24].
    #[arg(long, value_delimiter = ',', value_parser = parse_curve, value_name = "NUMBERS")]
    tls_curve_preferences: Vec<u16>,
}

impl TlsFlags {
    /// Returns the TLS restrictions that these flags set.
    pub fn limits(&self) -> TlsLimits {
        let mut limits = TlsLimits::default();
        limits.only_newest = self.tls_min_version == "VersionTLS13";
        limits.cipher_suites.extend(self.tls_cipher_suites.iter().filter(|name| !name.is_empty()).cloned());
        limits.curves.clone_from(&self.tls_curve_preferences);
        limits
    }
}

/// Returns the TLS restrictions of a kubelet's API.
pub fn kubelet_limits(config: &kube_node::Config) -> TlsLimits {
    let mut limits = TlsLimits::default();
    limits.curves.clone_from(&config.tls_curves);
    limits.cipher_suites.clone_from(&config.tls_cipher_suites);
    limits
}

/// An invalid value of a TLS flag.
#[derive(Debug, thiserror::Error)]
enum TlsFlagError {
    #[error("Cipher suite {0} not supported or doesn't exist")]
    UnknownCipherSuite(String),
    #[error("curve preference {0} is not one of {known:?}", known = CURVES)]
    UnknownCurve(String),
}

/// Accepts any `TLS_` name, because upstream's lists also include cipher suites that are unsupported here.
fn parse_cipher_suite(name: &str) -> Result<String, TlsFlagError> {
    if !name.is_empty() && !name.starts_with("TLS_") {
        return Err(TlsFlagError::UnknownCipherSuite(name.to_owned()));
    }
    Ok(name.to_owned())
}

fn parse_curve(number: &str) -> Result<u16, TlsFlagError> {
    match number.parse::<u16>() {
        Ok(curve) if CURVES.contains(&curve) => Ok(curve),
        _ => Err(TlsFlagError::UnknownCurve(number.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use kube_api::serve::TlsError;

    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        tls: TlsFlags,
    }

    #[test]
    fn kubelet_offers_only_the_configured_tls_cipher_suites() {
        let suite = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384";
        let document = format!(
            "{{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration, tlsCipherSuites: [{suite}]}}"
        );
        let settings = kube_node::Settings::from_yaml(&document).unwrap();
        let endpoint =
            crate::network::health::Endpoint { address: ([127, 0, 0, 1], 1).into(), identity: None };
        let serving = endpoint.certificate().unwrap();

        let config =
            kubelet_limits(&settings.agent).config(&serving.identity, &serving.placeholder_ca).unwrap();

        let tls12 = config.crypto_provider().cipher_suites.iter().filter(|suite| suite.tls13().is_none());
        assert_eq!(Vec::from_iter(tls12.map(|suite| format!("{:?}", suite.suite()))), [suite]);
    }

    #[test]
    fn tls_curve_preferences_restrict_key_exchange() {
        let parse = |list: &str| Flags::try_parse_from(["x", "--tls-curve-preferences", list]);
        let endpoint =
            crate::network::health::Endpoint { address: ([127, 0, 0, 1], 1).into(), identity: None };
        let serving = endpoint.certificate().unwrap();
        let config =
            |list: &str| parse(list).unwrap().tls.limits().config(&serving.identity, &serving.placeholder_ca);
        let restricted = config("4588,24").unwrap();
        let groups = restricted.crypto_provider().kx_groups.iter().map(|group| u16::from(group.name()));
        assert_eq!(Vec::from_iter(groups), [24]);
        assert!(matches!(config("4588"), Err(TlsError::NoCurve)));
        assert!(parse("7").is_err() && parse("X25519").is_err());
    }
}
