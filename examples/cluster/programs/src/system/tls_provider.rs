//! The default TLS provider of a process whose `main` is one of ours. Other code leaves that choice to the program.

use rustls::NamedGroup;
use rustls::crypto::CryptoProvider;

/// Installs a provider whose clients prefer X25519 to P-384, as Go's do, unless the process has one already.
///
/// ring's provider prefers P-384, which costs a server several times the CPU when all nodes reconnect.
pub fn install_tls_provider() {
    // The only error is that a provider is installed already.
    let _ = with_p384_last(kube_shared_transport::crypto_provider()).install_default();
}

fn with_p384_last(mut provider: CryptoProvider) -> CryptoProvider {
    provider.kx_groups.sort_by_key(|group| group.name() == NamedGroup::secp384r1);
    provider
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_provider_prefers_x25519_and_keeps_p384() {
        let groups = with_p384_last(kube_shared_transport::crypto_provider()).kx_groups;
        let names: Vec<_> = groups.iter().map(|group| group.name()).collect();
        assert_eq!(names, [NamedGroup::X25519, NamedGroup::secp256r1, NamedGroup::secp384r1]);
    }
}
