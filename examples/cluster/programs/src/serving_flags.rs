//! Where a component tells how it is, and whom: upstream's flags for that.

mod ignored;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, Client};
use kube_cluster_compose::Failure;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::client;
use crate::health::{Endpoint, Gate, Health, go_without};
use crate::tls_flags::TlsFlags;

pub use ignored::IGNORED;

/// The flags of a component that serves nothing else.
#[derive(Args, Debug)]
pub struct ServingFlags {
    /// The address to serve /healthz, /livez, /readyz, /metrics and the other endpoints on. Without --authorization-kubeconfig
    /// they are unauthenticated, so the default is not all addresses.
    #[arg(long, default_value = "127.0.0.1", value_name = "IP")]
    bind_address: IpAddr,
    /// The HTTPS port; 0 disables it [default: upstream's, if it is free].
    #[arg(long, value_name = "PORT")]
    secure_port: Option<u16>,
    /// The serving certificate, PEM [default: generated at startup].
    #[arg(long, value_name = "FILE", requires = "tls_private_key_file")]
    tls_cert_file: Option<PathBuf>,
    /// The private key for --tls-cert-file, PEM.
    #[arg(long, value_name = "FILE", requires = "tls_cert_file")]
    tls_private_key_file: Option<PathBuf>,
    #[command(flatten)]
    tls: TlsFlags,
    /// The kubeconfig for authenticating callers of /metrics [default: --authorization-kubeconfig].
    #[arg(long, value_name = "FILE")]
    authentication_kubeconfig: Option<PathBuf>,
    /// The kubeconfig for authorizing callers of /metrics; without one all are allowed.
    #[arg(long, value_name = "FILE")]
    authorization_kubeconfig: Option<PathBuf>,
    /// The CA for client certificates of callers of /metrics, PEM [default: that of the API server].
    #[arg(long, value_name = "FILE")]
    client_ca_file: Option<PathBuf>,
}

/// How long an API server is waited for that begins at the same time, and how long between two attempts.
const PATIENCE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);

/// The CA of clients' certificates, as the API server tells it to servers beside it.
async fn told(client: &Client) -> Option<String> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), "kube-system");
    let since = Instant::now();
    loop {
        match maps.get("extension-apiserver-authentication").await {
            Ok(map) => return map.data?.remove("client-ca-file"),
            Err(kube::Error::Service(_)) if since.elapsed() < PATIENCE => tokio::time::sleep(PAUSE).await,
            Err(error) => {
                tracing::warn!(%error, "failed to get the client CA: /metrics accepts only tokens");
                return None;
            }
        }
    }
}

impl ServingFlags {
    /// Who judges callers of `/metrics`.
    ///
    /// # Errors
    /// If a kubeconfig is unusable.
    pub async fn gate(&self) -> Result<Option<Gate>, Failure> {
        let Some(authorization) = &self.authorization_kubeconfig else { return Ok(None) };
        let authentication = self.authentication_kubeconfig.as_ref().unwrap_or(authorization);
        let whether: Client = client::from_kubeconfig(authorization).await?;
        let who = client::from_kubeconfig(authentication).await?;
        let authority = match &self.client_ca_file {
            Some(path) => Some(
                kube_api_compat::text::read(path).map_err(|error| format!("{}: {error}", path.display()))?,
            ),
            None => told(&who).await,
        };
        let gate = Gate::new(who, whether);
        Ok(Some(match authority {
            Some(authority) => gate.trusting(authority),
            None => gate,
        }))
    }

    /// Serves until `shutdown`. `port` is upstream's; where nobody has asked for one it may be taken.
    pub fn serve(
        &self,
        health: Health,
        port: u16,
        shutdown: CancellationToken,
    ) -> impl Future<Output = Result<(), Failure>> + use<> {
        let endpoint = Endpoint {
            address: SocketAddr::new(self.bind_address, self.secure_port.unwrap_or(port)),
            identity: self.tls_cert_file.clone().zip(self.tls_private_key_file.clone()),
        };
        let (is_wanted, limits) = (self.secure_port.is_some(), self.tls.limits());
        async move {
            let served = health.serve_within(endpoint, &limits, shutdown).await;
            if is_wanted {
                return served;
            }
            served.unwrap_or_else(go_without);
            Ok(())
        }
    }
}
