//! The cluster's CA in the data directory, and the TLS identities that it issues.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use kube_api::node::TlsConnector;
use kube_api::pki::{Identity, Pki, Subject};
use kube_api::serve::{FrontProxies, IdentityFiles, ServeConfig, TlsFiles};
use kube_cluster_compose::Failure;
use kube_cluster_programs::{client, etcd_member, reach};
use kube_ctrl::certificates::Authority;

pub(crate) fn open(data_dir: &Path) -> Result<Pki, Failure> {
    Ok(Pki::open(data_dir.join("pki"), jiff::Timestamp::now())?)
}

/// Returns the signer for CertificateSigningRequests, or `None` if the CA key is absent.
pub(crate) fn signer(pki: &Pki) -> Result<Option<Authority>, Failure> {
    let path = pki.dir().join("ca.key");
    match kube_shared_base::text::read(&path) {
        Ok(key) => Ok(Some(Authority::new(pki.ca_pem(), &key)?)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("{}: {error}", path.display()).into()),
    }
}

/// Makes the API server reload its serving certificate on renewal.
pub(crate) fn reload_api_server_certificate(pki: &Pki, config: &mut ServeConfig) -> Result<(), Failure> {
    let file = |name| pki.dir().join(name);
    let mut files = TlsFiles::new(file("apiserver.crt"), file("apiserver.key"), file("ca.crt"));
    files.proxies_ca = Some(file("front-proxy/ca.crt"));
    Ok(files.follow(config).map(drop)?)
}

/// Opens `NAME.crt` and `NAME.key` in `dir`, reloading them on renewal.
pub(super) fn reloading_identity(dir: &Path, name: &str) -> Result<Arc<IdentityFiles>, Failure> {
    Ok(IdentityFiles::open(dir.join(format!("{name}.crt")), dir.join(format!("{name}.key")))?)
}

/// Returns a server TLS config that presents `NAME.crt` from `dir`, reloads it on renewal, and requires a
/// client certificate signed by `ca_pem`.
pub(crate) fn mutual_tls(
    identity: &Identity,
    ca_pem: &str,
    dir: &Path,
    name: &str,
) -> Result<Arc<rustls::ServerConfig>, Failure> {
    let mut tls = Arc::unwrap_or_clone(etcd_member::mutual_tls(identity, ca_pem)?);
    tls.cert_resolver = reloading_identity(dir, name)?;
    Ok(Arc::new(tls))
}

/// Returns the TLS connector that the API server uses to reach kubelets.
pub(crate) fn kubelet_connector(pki: &Pki) -> Result<TlsConnector, Failure> {
    let connector = TlsConnector::new(&kubelet_client(pki)?, pki.ca_pem())?;
    Ok(connector.following(&reloading_identity(pki.dir(), "apiserver-kubelet-client")?))
}

/// Loads or issues the API server's client certificate for kubelets.
pub(crate) fn kubelet_client(pki: &Pki) -> Result<Identity, Failure> {
    let subject = Subject::new("kube-apiserver-kubelet-client").organization("system:masters");
    Ok(pki.client("apiserver-kubelet-client", &subject)?)
}

/// The common name of the front proxy client certificate, which the API server presents to aggregated API servers.
pub(crate) const FRONT_PROXY: &str = "front-proxy-client";

/// Returns the front proxy CA, whose certificates do not authenticate users by themselves, and the API
/// server's client certificate for aggregated API servers.
pub(crate) fn front_proxy(pki: &Pki) -> Result<(FrontProxies, Arc<IdentityFiles>), Failure> {
    let front = Pki::open(pki.dir().join("front-proxy"), jiff::Timestamp::now())?;
    let proxies = FrontProxies::new(front.ca_pem(), pki.ca_pem())?;
    front.client(FRONT_PROXY, &Subject::new(FRONT_PROXY))?;
    Ok((proxies, reloading_identity(front.dir(), FRONT_PROXY)?))
}

/// Loads or issues the kubelet's serving certificate.
pub(crate) fn kubelet_serving(pki: &Pki, node: &str, ips: &[IpAddr]) -> Result<Arc<IdentityFiles>, Failure> {
    pki.server("kubelet", &format!("system:node:{node}"), &[node], ips)?;
    reloading_identity(pki.dir(), "kubelet")
}

/// Returns an admin client for the API server at `server`.
pub(crate) async fn admin_client(data_dir: &Path, server: &str) -> Result<kube::Client, Failure> {
    let pki = open(data_dir)?;
    let text =
        kube_api::pki::kubeconfig(server, pki.ca_pem(), &pki.client("admin", &admin_subject())?, "admin");
    Ok(reach::client(client::config(kube::config::Kubeconfig::from_yaml(&text)?).await?)?)
}

pub(crate) fn admin_subject() -> Subject {
    Subject::new("kubernetes-admin").organization("system:masters")
}
