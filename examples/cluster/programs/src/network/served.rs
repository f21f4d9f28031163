//! Exposes an in-process API server to other processes.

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

/// Serves `api` over TLS on a free loopback port until `stop`. Writes certificates and a kubeconfig for
/// `user`, who may do everything, to `dir`, and returns the kubeconfig's path.
///
/// # Errors
/// Fails if the port cannot be bound or `dir` is not writable.
pub async fn to_user(
    user: &str,
    api: &ApiServer,
    dir: &Path,
    stop: CancellationToken,
) -> Result<PathBuf, Failure> {
    on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?, user, api.clone(), dir, stop)
}

/// Like [`to_user`], but on an existing listener, such as one in another network namespace. `service` is an
/// API server or middleware in front of one.
///
/// # Errors
/// Fails if `dir` is not writable.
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
    let client = pki.client("user", &Subject::new(user).organization("system:masters"))?;
    let path = dir.join("kubeconfig");
    std::fs::write(&path, kubeconfig(&format!("https://{address}"), pki.ca_pem(), &client, user))?;
    Ok(path)
}
