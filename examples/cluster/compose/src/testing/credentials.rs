//! The service account key and the root CA of a test cluster.

use crate::{Builder, Failure};
use kube_api::internal::BuilderExt;

/// The content of `kube-root-ca.crt`. Its private key was discarded, so it signs nothing.
const ROOT_CA: &str = include_str!("root_ca.pem");

/// A published key that protects nothing. It is an RSA key because ECDSA signatures are randomized, and
/// tokens must repeat with the seed.
const FIXED_KEY: &str = include_str!("service_account_key.pem");

/// Returns the key for paused time.
pub(super) fn fixed_key() -> Result<String, Failure> {
    Ok(FIXED_KEY.to_owned())
}

/// Returns a key for real time, in which the cluster may listen on a port.
pub(super) fn random_key() -> Result<String, Failure> {
    Ok(rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem())
}

/// Sets the key and the root CA, unless the test has set its own.
pub(super) fn with_defaults(builder: Builder, key: fn() -> Result<String, Failure>) -> Builder {
    let builder = builder.controller_config(|config| {
        if config.root_ca.is_empty() {
            config.root_ca = ROOT_CA.to_owned();
        }
    });
    builder.try_api_server(move |mut api| async move {
        if api.config_mut().service_account_key.is_some() {
            return Ok(api);
        }
        api.config_mut().service_account_key = Some(key()?);
        // A test applies a namespace and its pods at once, and may have disabled the controllers.
        api.config_mut().optional_default_service_account = true;
        Ok(api)
    })
}
