//! What a server's clients may use of TLS: upstream's flags for that.

use kube_api::serve::TlsLimits;

/// Older ones than 1.2 may be named, and are not spoken.
const VERSIONS: [&str; 4] = ["VersionTLS10", "VersionTLS11", "VersionTLS12", "VersionTLS13"];

/// The flags.
#[derive(clap::Args, Debug)]
pub struct TlsFlags {
    /// The minimum TLS version.
    #[arg(long, default_value = "VersionTLS12", value_parser = VERSIONS, value_name = "VERSION")]
    tls_min_version: String,
    /// The cipher suites that clients of TLS 1.2 may use [default: all that are safe].
    #[arg(long, value_delimiter = ',', value_parser = suite, value_name = "NAMES")]
    tls_cipher_suites: Vec<String>,
}

impl TlsFlags {
    /// What they say.
    pub fn limits(&self) -> TlsLimits {
        let mut limits = TlsLimits::default();
        limits.only_newest = self.tls_min_version == "VersionTLS13";
        limits.cipher_suites.extend(self.tls_cipher_suites.iter().filter(|name| !name.is_empty()).cloned());
        limits
    }
}

/// Upstream's lists name suites that are not spoken here, too.
fn suite(name: &str) -> Result<String, String> {
    match name.is_empty() || name.starts_with("TLS_") {
        true => Ok(name.to_owned()),
        false => Err(format!("Cipher suite {name} not supported or doesn't exist")),
    }
}
