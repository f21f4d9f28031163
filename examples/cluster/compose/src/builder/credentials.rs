//! The default ServiceAccount key and root CA, without which a kubelet cannot mount a pod's token volume.

use kube_api::internal::BuilderExt;

use crate::{Builder, Failure};

/// The content of `kube-root-ca.crt`. Its private key was discarded, so it signs nothing.
pub(crate) const PLACEHOLDER_ROOT_CA: &str = include_str!("root_ca.pem");

pub(crate) fn random_key() -> Result<String, Failure> {
    Ok(rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem())
}

/// Sets the ServiceAccount signing key, unless the caller has set its own.
pub(crate) fn with_default_key(builder: Builder, key: fn() -> Result<String, Failure>) -> Builder {
    builder.try_api_server(move |mut api| async move {
        if api.config_mut().service_account_key.is_some() {
            return Ok(api);
        }
        api.config_mut().service_account_key = Some(key()?);
        // A caller may apply a namespace and its pods at once, or have disabled the controllers.
        api.config_mut().optional_default_service_account = true;
        Ok(api)
    })
}
