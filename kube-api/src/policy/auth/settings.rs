//! Authentication settings, apart from client certificates and the service account signing key.

use std::sync::Arc;
use std::time::Duration;

use super::{AuthenticationFile, TokenAuthenticator};

/// The server's authentication settings. By default it accepts client certificates and the service account
/// tokens that it signed, and treats requests without credentials as `system:anonymous`.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Authentication {
    /// The paths on which anonymous requests are accepted. Default: all.
    pub anonymous: Anonymous,
    /// Whether to accept bootstrap tokens (Secrets of type `bootstrap.kubernetes.io/token` in `kube-system`),
    /// which new nodes use to request a certificate. Default: `false`.
    pub bootstrap_tokens: bool,
    /// Validation and lifetime settings for service account tokens.
    pub service_accounts: ServiceAccountTokens,
    /// Additional token authenticators, tried in order until one recognizes the token. Put those that respond
    /// immediately first. Default: none.
    pub tokens: Vec<Arc<dyn TokenAuthenticator>>,
    /// A reloadable configuration file with JWT authenticators, tried after `tokens`. Default: none.
    pub file: Option<AuthenticationFile>,
}

/// Controls where requests without credentials are authenticated as `system:anonymous`. Authorization still
/// applies to them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Anonymous {
    /// Accepts anonymous requests on every path.
    #[default]
    Everywhere,
    /// Accepts anonymous requests only on these paths, such as `/readyz`.
    Paths(Vec<String>),
    /// Rejects all anonymous requests.
    Nowhere,
}

/// Service account token settings in addition to those in [`Config`](crate::Config).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ServiceAccountTokens {
    /// Verification keys in addition to [`Config::service_account_key`](crate::Config::service_account_key),
    /// as PEM public keys, private keys or certificates. Default: none.
    pub keys: Vec<String>,
    /// Accepted issuers in addition to [`Config::issuer`](crate::Config::issuer). Default: none.
    pub issuers: Vec<String>,
    /// The maximum lifetime of a new token, regardless of the requested expiration. At least 1 h. Default: 2^32 s.
    pub longest: Duration,
    /// Whether to extend automatically mounted pod tokens to one year, so that clients that never reload
    /// their token keep working. Using such a token after one hour adds a warning to the audit event.
    /// Default: `true`.
    pub extended: bool,
    /// The HTTPS URL at which the public keys (JWKS) are published. Default: this server's advertised address.
    pub jwks_uri: Option<String>,
    /// The Unix socket of an external signer (upstream's `ExternalJWTSigner` gRPC service): a path, or `@name` for an
    /// abstract socket. It signs all new tokens, and limits their lifetime. Other keys still verify tokens. The server
    /// waits up to a minute for it at startup. Default: none.
    pub signing_endpoint: Option<String>,
}

impl Default for ServiceAccountTokens {
    fn default() -> Self {
        Self {
            keys: Vec::new(),
            issuers: Vec::new(),
            // About 136 years, which is no limit in practice.
            longest: Duration::from_secs(1 << 32),
            extended: true,
            jwks_uri: None,
            signing_endpoint: None,
        }
    }
}
