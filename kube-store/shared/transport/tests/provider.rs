//! A test binary of its own, since a provider is installed for the whole process.

use kube_shared_transport::crypto_provider;
use rustls::crypto::CryptoProvider;

#[test]
fn installed_crypto_provider_replaces_ring() {
    let mut provider = crypto_provider();
    assert!(CryptoProvider::get_default().is_none());
    assert!(provider.kx_groups.len() > 1);

    provider.kx_groups.truncate(1);
    provider.install_default().unwrap();
    assert_eq!(crypto_provider().kx_groups.len(), 1);
}
