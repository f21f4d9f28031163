//! The certificates and TLS configurations of etcd members.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kube_api::pki::{Identity, Pki, Subject};
use kube_cluster_compose::Failure;
use kube_shared_transport::{ClientVerifier, Verifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ServerConfig as Tls};

/// Builds a TLS server config that requires client certificates signed by `ca_pem`.
///
/// # Errors
/// Fails if a certificate or the key is invalid.
pub fn mutual_tls(identity: &Identity, ca_pem: &str) -> Result<Arc<Tls>, Failure> {
    let provider = Arc::new(kube_shared_transport::crypto_provider());
    let verifier = verifier(ca_pem)?;
    if verifier.subjects().is_empty() {
        return Err("no CA certificate".into());
    }

    let (chain, key) = parse_identity(identity)?;
    let mut config = Tls::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(Arc::new(ClientVerifier::new(verifier)))
        .with_single_cert(chain, key)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// Builds a TLS client config that trusts `ca_pem`, with an optional client certificate.
pub fn client_tls(identity: Option<&Identity>, ca_pem: &str) -> Result<ClientConfig, Failure> {
    let builder = verifier(ca_pem)?.client_config()?;
    Ok(match identity.map(parse_identity).transpose()? {
        Some((chain, key)) => builder.with_client_auth_cert(chain, key)?,
        None => builder.with_no_client_auth(),
    })
}

fn parse_identity(
    identity: &Identity,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), Failure> {
    let chain = CertificateDer::pem_slice_iter(identity.cert_pem.as_bytes()).collect::<Result<_, _>>()?;
    Ok((chain, PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes())?))
}

fn verifier(ca_pem: &str) -> Result<Verifier, Failure> {
    let trusted = CertificateDer::pem_slice_iter(ca_pem.as_bytes()).collect::<Result<_, _>>()?;
    Ok(Verifier::try_new(trusted)?)
}

/// Returns the directory of etcd's certificates. They have their own CA, because access to etcd exposes every
/// Secret.
pub fn pki_dir(pki: &Path) -> PathBuf {
    pki.join("etcd")
}

/// Returns the certificate, key and CA of this host's member, stored under kubeadm's file names (`ca.crt`,
/// `server.crt`, `server.key`).
///
/// # Errors
/// Fails if the certificates cannot be generated or saved.
pub fn identity(pki: &Path, node: &str, ip: std::net::IpAddr) -> Result<(Identity, String), Failure> {
    let pki = Pki::open(pki_dir(pki), jiff::Timestamp::now())?;
    let subject = Subject::new(node).serving(&["localhost", node], &[[127, 0, 0, 1].into(), ip]);
    Ok((pki.client("server", &subject.also_client())?, pki.ca_pem().to_owned()))
}
