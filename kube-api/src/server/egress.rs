//! The egress proxy, and the egress selector's file.

use std::io;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use tokio::io::{AsyncRead, AsyncWrite};

use super::ApiServer;
use crate::net::egress::{EgressSelector, EgressSelectorFile};
use crate::net::outbound::egress::{EgressStream, PROXY};
use crate::policy::auth::{ConfigurationError, parse_config};

impl EgressSelector {
    /// Parses an `EgressSelectorConfiguration`, and reads the certificates that it names.
    ///
    /// # Errors
    /// Fails if a field is unknown or invalid, or a file is unreadable.
    pub fn from_yaml(yaml: &str) -> Result<Self, ConfigurationError> {
        let file: EgressSelectorFile = parse_config(yaml, "EgressSelectorConfiguration")?;
        file.load(yaml).map_err(|error| ConfigurationError::Fields(vec![error]))
    }
}

impl ApiServer {
    /// Sets the proxy that all servers in this process use for the URLs of admission, conversion, audit,
    /// authentication and authorization webhooks and of OIDC issuers, like `HTTPS_PROXY` upstream. Services
    /// never use it, and an [`EgressSelector`]'s proxy takes precedence. Only the first call takes effect.
    ///
    /// `tunnel` receives a host and port and returns a connection through the proxy, or `None` to connect
    /// directly. For tunneled connections, the proxy resolves host
    /// names and may reject them.
    pub fn set_egress_proxy<S>(
        tunnel: impl Fn(&str, u16) -> Option<BoxFuture<'static, io::Result<S>>> + Send + Sync + 'static,
    ) where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        PROXY.get_or_init(|| {
            Box::new(move |host, port| {
                let connecting = tunnel(host, port)?;
                Some(connecting.map_ok(|stream| Box::new(stream) as Box<dyn EgressStream>).boxed())
            })
        });
    }
}
