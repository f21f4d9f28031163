//! The certificates of members, and what is made of them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kube_api::pki::{Identity, Pki, Subject};
use kube_cluster_compose::Failure;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig as Tls};

/// What a server shows, and that it lets in nobody whom `ca_pem` does not vouch for.
///
/// # Errors
/// If one of them is no certificate or key.
pub fn mutual_tls(identity: &Identity, ca_pem: &str) -> Result<Arc<Tls>, Failure> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots(ca_pem)?.into(), provider.clone());
    let (chain, key) = decoded(identity)?;
    let mut config = Tls::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier.build()?)
        .with_single_cert(chain, key)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// What a client shows, and whom it believes.
pub fn client_tls(identity: Option<&Identity>, ca_pem: &str) -> Result<ClientConfig, Failure> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let builder = builder.with_root_certificates(roots(ca_pem)?);
    Ok(match identity.map(decoded).transpose()? {
        Some((chain, key)) => builder.with_client_auth_cert(chain, key)?,
        None => builder.with_no_client_auth(),
    })
}

fn decoded(identity: &Identity) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), Failure> {
    let chain = CertificateDer::pem_slice_iter(identity.cert_pem.as_bytes()).collect::<Result<_, _>>()?;
    Ok((chain, PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes())?))
}

/// The CAs in a PEM text.
fn roots(ca_pem: &str) -> Result<RootCertStore, Failure> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(ca_pem.as_bytes()) {
        roots.add(certificate?)?;
    }
    Ok(roots)
}

/// Where a cluster keeps the certificates of its store, which have a CA of their own: who may read the store reads every Secret.
pub fn pki_dir(pki: &Path) -> PathBuf {
    pki.join("etcd")
}

/// Certificate and key of this machine's member, under `kubeadm`'s names (`ca.crt`, `server.crt`, `server.key`), with their CA.
///
/// # Errors
/// If they can't be made or kept.
pub fn identity(pki: &Path, node: &str, ip: std::net::IpAddr) -> Result<(Identity, String), Failure> {
    let pki = Pki::open(pki_dir(pki), jiff::Timestamp::now())?;
    let subject = Subject::new(node).serving(&["localhost", node], &[[127, 0, 0, 1].into(), ip]);
    Ok((pki.client("server", &subject.also_client())?, pki.ca_pem().to_owned()))
}
