//! The rustls crypto provider.

use rustls::crypto::CryptoProvider;

/// Returns the provider for all TLS connections of these crates: the process's default if one is installed, and
/// otherwise ring's.
///
/// ring builds with only a C compiler, but has no post-quantum key exchange. To use another provider, call
/// [`CryptoProvider::install_default`] at the start of `main`. This function never installs one.
pub fn crypto_provider() -> CryptoProvider {
    CryptoProvider::get_default().map_or_else(ring_provider, |installed| CryptoProvider::clone(installed))
}

// Not `expect`, which would warn with a rustls older than 0.23.48.
#[allow(deprecated, reason = "a caller that needs post-quantum key exchange installs a provider")]
fn ring_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
