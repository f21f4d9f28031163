//! Builder settings for the programs that are released together with this crate.

use std::sync::Arc;

use kube_api_http::config::Config;
use kube_api_kinds::kinds::Kinds;
use kube_api_schema::Level;
use kube_api_schema::error::Result;
use kube_shared_telemetry::zpages::Flags;
use tokio::sync::watch;

use super::Builder;
use crate::catalog::aggregated::ProxyClientCertificate;
use crate::net::serve::IdentityFiles;
use crate::policy::auth::AuthorizationMode;

/// The settings of a [`Builder`] that are not part of the API.
pub trait BuilderExt {
    /// Returns the configuration that has been set so far.
    fn config_mut(&mut self) -> &mut Config;

    /// Like [`Builder::kinds`], but chooses the kinds by the Kubernetes minor version recorded in the store.
    #[must_use]
    fn kinds_at(self, kinds: impl Fn(Level) -> Result<Arc<Kinds>> + Send + Sync + 'static) -> Self;

    /// Authorizes with `Node` and `Rbac` if the RBAC kinds are served, and otherwise allows only `system:masters`.
    #[must_use]
    fn rbac_if_served(self) -> Self;

    /// Tells `observer` the Kubernetes version before the first request is served.
    #[must_use]
    fn on_level(self, observer: impl Fn(Level) + Send + Sync + 'static) -> Self;

    /// Like [`Builder::proxy_client`], with certificate files that may be rotated while the server runs.
    #[must_use]
    fn proxy_client_files(self, files: Arc<IdentityFiles>) -> Self;

    /// Like [`Builder::client_authority`], for a client CA that may change at runtime.
    #[must_use]
    fn client_authorities(self, authorities: watch::Receiver<Arc<str>>) -> Self;

    /// Sets the command line that `/flagz` shows.
    #[must_use]
    fn flags(self, flags: Flags) -> Self;
}

impl BuilderExt for Builder {
    fn config_mut(&mut self) -> &mut Config {
        &mut self.config
    }

    fn rbac_if_served(self) -> Self {
        Self {
            is_rbac_optional: true,
            ..self.authorization([AuthorizationMode::Node, AuthorizationMode::Rbac])
        }
    }

    fn kinds_at(mut self, kinds: impl Fn(Level) -> Result<Arc<Kinds>> + Send + Sync + 'static) -> Self {
        self.level_settings.kinds = Box::new(kinds);
        self
    }

    fn on_level(mut self, observer: impl Fn(Level) + Send + Sync + 'static) -> Self {
        self.level_settings.observer = Box::new(observer);
        self
    }

    fn proxy_client_files(mut self, files: Arc<IdentityFiles>) -> Self {
        self.proxy_client = Some(ProxyClientCertificate::Files(files));
        self
    }

    fn client_authorities(mut self, authorities: watch::Receiver<Arc<str>>) -> Self {
        self.trust.dynamic_client_ca = Some(authorities);
        self
    }

    fn flags(mut self, flags: Flags) -> Self {
        self.flags = flags;
        self
    }
}
