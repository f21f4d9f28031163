//! Upstream's secure serving and delegated auth flags, for a component's health and metrics endpoints.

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

use crate::flags::files::read_text;
use crate::flags::tls_flags::TlsFlags;
use crate::network::client;
use crate::network::health::{DelegatedAuth, Endpoint, Health, warn_not_serving};

pub use ignored::IGNORED;

/// The secure serving flags of a component that serves only health, metrics and config endpoints.
#[derive(Args, Debug)]
pub struct ServingFlags {
    /// The address to serve /healthz, /livez, /readyz, /metrics and the other endpoints on.
    #[arg(long, default_value = "127.0.0.1", value_name = "IP")]
    bind_address: IpAddr,
    /// The HTTPS port; 0 disables it [default: the component's standard port, if it is free].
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
    /// The kubeconfig for authorizing callers of /metrics [default: the in-cluster service account; without one,
    /// all are refused].
    #[arg(long, value_name = "FILE")]
    authorization_kubeconfig: Option<PathBuf>,
    /// The paths that need no authorization; a final * matches any rest. Health checks never need it.
    #[arg(long, default_value = "/healthz,/readyz,/livez", value_delimiter = ',', value_name = "PATHS")]
    authorization_always_allow_paths: Vec<String>,
    /// The CA for client certificates of callers of /metrics, PEM [default: the API server's client CA].
    #[arg(long, value_name = "FILE")]
    client_ca_file: Option<PathBuf>,
}

/// How long to retry fetching the client CA while the API server is still starting.
const CLIENT_CA_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Reads the client CA from the `extension-apiserver-authentication` ConfigMap.
async fn fetch_client_ca(client: &Client) -> Option<String> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), "kube-system");
    let start = Instant::now();
    loop {
        match maps.get("extension-apiserver-authentication").await {
            Ok(map) => return map.data?.remove("client-ca-file"),
            Err(kube::Error::Service(_)) if start.elapsed() < CLIENT_CA_TIMEOUT => {
                tokio::time::sleep(RETRY_INTERVAL).await
            }
            Err(error) => {
                tracing::warn!(%error, "failed to get the client CA: /metrics accepts only tokens");
                return None;
            }
        }
    }
}

impl ServingFlags {
    /// Returns the delegated authentication and authorization for `/metrics`. Without an API server to ask, it
    /// refuses everybody.
    ///
    /// # Errors
    /// Fails if a kubeconfig is unusable.
    pub async fn gate(&self) -> Result<DelegatedAuth, Failure> {
        let authz_client = match &self.authorization_kubeconfig {
            Some(path) => Some(client::from_kubeconfig(path).await?),
            // Outside a pod there is no in-cluster configuration, which the warning below covers.
            None => client::connect(None, None).await.ok(),
        };

        let gate = match authz_client {
            Some(authz_client) => self.delegate_to(authz_client).await?,
            None => {
                if self.secure_port != Some(0) {
                    tracing::warn!("without --authorization-kubeconfig, callers of /metrics are refused");
                }
                DelegatedAuth::deny_all()
            }
        };
        Ok(gate.always_allowing(self.authorization_always_allow_paths.clone()))
    }

    async fn delegate_to(&self, authz_client: Client) -> Result<DelegatedAuth, Failure> {
        let authn_client = match &self.authentication_kubeconfig {
            Some(path) => client::from_kubeconfig(path).await?,
            None => authz_client.clone(),
        };
        let client_ca = match &self.client_ca_file {
            Some(path) => Some(read_text(path)?),
            None => fetch_client_ca(&authn_client).await,
        };

        let mut gate = DelegatedAuth::new(authn_client, authz_client);
        if let Some(client_ca) = client_ca {
            gate = gate.trusting(client_ca);
        }
        Ok(gate)
    }

    /// Serves until `shutdown`. `port` is upstream's default. Unless `--secure-port` is set, a failure to
    /// bind is only logged.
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
        let is_port_explicit = self.secure_port.is_some();
        let limits = self.tls.limits();

        async move {
            match health.serve_with_tls_limits(endpoint, &limits, shutdown).await {
                Err(error) if !is_port_explicit => {
                    warn_not_serving(error);
                    Ok(())
                }
                result => result,
            }
        }
    }
}
