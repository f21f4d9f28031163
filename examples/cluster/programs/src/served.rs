//! An API server of this process, for another one.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use http::{Request, Response};
use hyper::body::Incoming;
use kube_api::ApiServer;
use kube_api::pki::{Pki, Subject, kubeconfig};
use kube_api::serve::{ServeConfig, serve, tls_config};
use kube_cluster_compose::Failure;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tower::Service;

/// Serves `api` over TLS at some port of loopback until `stop`, and writes a kubeconfig of a user into `dir`, where the certificates go
/// too; answers where the kubeconfig is.
///
/// # Errors
/// If nobody can listen there, or the folder cannot be written.
pub async fn to_user(
    user: &str,
    api: &ApiServer,
    dir: &Path,
    stop: CancellationToken,
) -> Result<PathBuf, Failure> {
    on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?, user, api.clone(), dir, stop)
}

/// As [`to_user`], at a socket that is open already, as in another network namespace; `service` is an API server, or what stands before one.
///
/// # Errors
/// If the folder cannot be written.
pub fn on<S, B>(
    listener: TcpListener,
    user: &str,
    service: S,
    dir: &Path,
    stop: CancellationToken,
) -> Result<PathBuf, Failure>
where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
    B: hyper::body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Failure>,
{
    let pki = Pki::open(dir.join("pki"), jiff::Timestamp::now())?;
    let address = listener.local_addr()?;
    let identity = pki.server("apiserver", "kube-apiserver", &["localhost"], &[address.ip()])?;
    let tls = tls_config(&identity, pki.ca_pem())?;
    tokio::spawn(serve(listener, tls, service, ServeConfig::default(), stop));
    let client = pki.client("user", &Subject::new(user))?;
    let path = dir.join("kubeconfig");
    std::fs::write(&path, kubeconfig(&format!("https://{address}"), pki.ca_pem(), &client, user))?;
    Ok(path)
}
