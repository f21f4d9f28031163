//! The rustls crypto provider.

use std::sync::OnceLock;

use rustls::NamedGroup;
use rustls::crypto::CryptoProvider;

use crate::key_exchange::SkippableP384;

/// Returns the provider for all TLS connections of these crates: the process's default if one is installed, and
/// otherwise ring's.
///
/// ring builds with only a C compiler, but has no post-quantum key exchange. To use another provider, call
/// [`CryptoProvider::install_default`] at the start of `main`. This function never installs one.
pub fn crypto_provider() -> CryptoProvider {
    // rustls needs a `'static` group. Each provider has its own, since one may be installed after the first call.
    static RING_P384: OnceLock<SkippableP384> = OnceLock::new();
    static INSTALLED_P384: OnceLock<SkippableP384> = OnceLock::new();

    let (mut provider, p384) = match CryptoProvider::get_default() {
        Some(installed) => (CryptoProvider::clone(installed), &INSTALLED_P384),
        None => (ring_provider(), &RING_P384),
    };
    if let Some(group) = provider.kx_groups.iter_mut().find(|group| group.name() == NamedGroup::secp384r1) {
        let skippable: &'static SkippableP384 = p384.get_or_init(|| SkippableP384(*group));
        *group = skippable;
    }
    provider
}

// Not `expect`, which would warn with a rustls older than 0.23.48.
#[allow(deprecated, reason = "a caller that needs post-quantum key exchange installs a provider")]
fn ring_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
