//! Serves an in-process cluster's API over TLS, for kubectl and other external clients.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use http::header::{AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL};
use kube_api::Clock;
use kube_api::pki::{Pki, Subject, kubeconfig};
use kube_api::serve::{ServeConfig, serve, tls_config};
use tokio::net::TcpListener;
use tower::ServiceExt;

use crate::{Cluster, Error, Result};

impl Cluster {
    /// Serves the API on a free port of 127.0.0.1 until the cluster stops, and returns the path of an admin
    /// kubeconfig. The kubeconfig and a CA are stored in `dir`. With paused time, tokio's clock auto-advances
    /// whenever a client is slow, and bearer tokens are ignored: a `TestCluster` then signs them with a published key.
    ///
    /// # Errors
    /// Returns an error if `dir` is not writable or no port is free.
    pub async fn kubeconfig(&self, dir: impl AsRef<Path>) -> Result<PathBuf> {
        self.listen(dir.as_ref()).await.map_err(Error::for_component("kube-apiserver"))
    }

    async fn listen(&self, dir: &Path) -> Result<PathBuf, Box<dyn std::error::Error + Send + Sync>> {
        // Uses the system clock instead of the cluster's, because clients validate certificates against the
        // system clock.
        let pki = Pki::open(dir.join("pki"), jiff::Timestamp::now())?;
        let server =
            pki.server("apiserver", "kube-apiserver", &["localhost"], &[Ipv4Addr::LOCALHOST.into()])?;
        let admin = pki.client("admin", &Subject::new("kubernetes-admin").organization("system:masters"))?;

        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let url = format!("https://{}", listener.local_addr()?);
        // The kubeconfig contains the admin key, so it goes in the PKI directory, which only its owner can access.
        let path = pki.dir().join("admin.kubeconfig");
        std::fs::write(&path, kubeconfig(&url, pki.ca_pem(), &admin, "kubernetes-admin"))?;

        let supervisor = self.assembly.supervisor();
        let tls = tls_config(&server, pki.ca_pem())?;
        let is_paused = Clock::is_paused();
        let service = self.api().clone().map_request(move |mut request: http::Request<_>| {
            if is_paused {
                remove_bearer_tokens(request.headers_mut());
            }
            request
        });
        let serving = serve(listener, tls, service, ServeConfig::default(), supervisor.shutdown());
        supervisor.spawn_infallible("kube-apiserver", serving);
        Ok(path)
    }
}

/// Removes `Authorization`, and the WebSocket subprotocols if one of them is a token.
fn remove_bearer_tokens(headers: &mut http::HeaderMap) {
    headers.remove(AUTHORIZATION);

    let mut protocols = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter();
    if protocols.any(|value| String::from_utf8_lossy(value.as_bytes()).contains("bearer")) {
        headers.remove(SEC_WEBSOCKET_PROTOCOL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bearer_tokens_are_removed_and_subprotocols_kept() {
        for (name, value, is_kept) in [
            (AUTHORIZATION, "Bearer secret", false),
            (
                SEC_WEBSOCKET_PROTOCOL,
                "v5.channel.k8s.io, base64url.bearer.authorization.k8s.io.c2VjcmV0",
                false,
            ),
            (SEC_WEBSOCKET_PROTOCOL, "v5.channel.k8s.io", true),
        ] {
            let mut headers = http::HeaderMap::from_iter([(name, http::HeaderValue::from_static(value))]);
            remove_bearer_tokens(&mut headers);
            assert_eq!(!headers.is_empty(), is_kept, "{value}");
        }
    }
}
