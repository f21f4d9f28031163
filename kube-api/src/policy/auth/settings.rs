//! How callers are recognized, beyond certificates and the service accounts' own key.

use std::sync::Arc;
use std::time::Duration;

use super::{AuthenticationFile, TokenAuthenticator};

/// Whom a server recognizes. By default these are the holders of client certificates and of service account tokens that this server
/// signed; everybody else is `system:anonymous`.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Authentication {
    /// Who may come without credentials. Default: everybody.
    pub anonymous: Anonymous,
    /// Whether Secrets of the type `bootstrap.kubernetes.io/token` in `kube-system` are credentials, with which new nodes ask for a
    /// certificate. Default: no.
    pub bootstrap_tokens: bool,
    /// What is accepted as a service account's token, and how long new ones live.
    pub service_accounts: ServiceAccountTokens,
    /// Who else is asked whose a token is, one after another until somebody knows: those who answer at once belong first. Default: nobody.
    pub tokens: Vec<Arc<dyn TokenAuthenticator>>,
    /// Providers whose users are recognized after those, by a file that may change. Default: none.
    pub file: Option<AuthenticationFile>,
}

/// Who is let in without credentials, as `system:anonymous`. What they may do is still for roles to say.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Anonymous {
    /// Everybody.
    #[default]
    Everywhere,
    /// Whoever asks for one of these paths, such as `/readyz`.
    Paths(Vec<String>),
    /// Nobody.
    Nowhere,
}

/// Tokens of service accounts, beyond what [`Config`](crate::Config) says of them.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ServiceAccountTokens {
    /// Keys that tokens may have been signed with besides [`Config::service_account_key`](crate::Config::service_account_key): PEM texts with
    /// public or private ones or certificates. Default: none.
    pub keys: Vec<String>,
    /// Issuers that tokens may name besides [`Config::issuer`](crate::Config::issuer). Default: none.
    pub issuers: Vec<String>,
    /// The longest that a new token lives, whatever is asked for; from 1 h. Default: 2^32 s.
    pub longest: Duration,
    /// Whether the tokens that pods get unasked live for a year, so that programs which read theirs only once keep working. After an hour their
    /// use leaves a warning in the audit event. Default: yes.
    pub extended: bool,
    /// Where others find the public keys (an https URL). Default: at the advertised address of this server.
    pub jwks_uri: Option<String>,
}

impl Default for ServiceAccountTokens {
    fn default() -> Self {
        let longest = Duration::from_secs(1 << 32);
        Self { keys: Vec::new(), issuers: Vec::new(), longest, extended: true, jwks_uri: None }
    }
}
