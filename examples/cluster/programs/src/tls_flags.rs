//! Upstream's flags for a server's TLS versions and cipher suites.

use kube_api::serve::TlsLimits;

/// The values of `--tls-min-version`. Versions before TLS 1.2 are accepted but never negotiated.
const VERSIONS: [&str; 4] = ["VersionTLS10", "VersionTLS11", "VersionTLS12", "VersionTLS13"];

/// The flags that restrict TLS versions and cipher suites.
#[derive(clap::Args, Debug)]
pub struct TlsFlags {
    /// The minimum TLS version.
    #[arg(long, default_value = "VersionTLS12", value_parser = VERSIONS, value_name = "VERSION")]
    tls_min_version: String,
    /// The allowed cipher suites for TLS 1.2 [default: all secure cipher suites].
    #[arg(long, value_delimiter = ',', value_parser = parse_cipher_suite, value_name = "NAMES")]
    tls_cipher_suites: Vec<String>,
}

impl TlsFlags {
    /// Returns the TLS restrictions that these flags set.
    pub fn limits(&self) -> TlsLimits {
        let mut limits = TlsLimits::default();
        limits.only_newest = self.tls_min_version == "VersionTLS13";
        limits.cipher_suites.extend(self.tls_cipher_suites.iter().filter(|name| !name.is_empty()).cloned());
        limits
    }
}

/// Accepts any `TLS_` name, because upstream's lists also include cipher suites that are unsupported here.
fn parse_cipher_suite(name: &str) -> Result<String, String> {
    match name.is_empty() || name.starts_with("TLS_") {
        true => Ok(name.to_owned()),
        false => Err(format!("Cipher suite {name} not supported or doesn't exist")),
    }
}
