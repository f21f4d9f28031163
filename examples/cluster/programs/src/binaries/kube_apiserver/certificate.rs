//! The serving certificate: given by flags, found in `--cert-dir`, or self-signed.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use kube_api::pki::Pki;
use kube_cluster_compose::Failure;

#[derive(clap::Args, Debug)]
pub(super) struct ServingCertFlags {
    /// Path to the PEM serving certificate. The certificate, its key, and the client and front proxy CAs are
    /// reloaded when they change.
    #[arg(
        long,
        value_name = "FILE",
        requires = "tls_private_key_file",
        required_unless_present_any = ["cert_dir", crate::flags::stock_defaults::ID]
    )]
    tls_cert_file: Option<PathBuf>,
    /// The private key for --tls-cert-file, PEM.
    #[arg(long, value_name = "FILE", requires = "tls_cert_file")]
    tls_private_key_file: Option<PathBuf>,
    /// Directory with apiserver.crt and apiserver.key, used if --tls-cert-file is not set. If the files are
    /// missing, they are generated along with a self-signed CA, ca.crt.
    #[arg(long, value_name = "DIR")]
    cert_dir: Option<PathBuf>,
}

impl ServingCertFlags {
    /// Returns the certificate and key paths. A missing certificate is generated for localhost and `address`.
    pub(super) fn files(&self, address: IpAddr) -> Result<(PathBuf, PathBuf), Failure> {
        if let (Some(certificate), Some(key)) = (&self.tls_cert_file, &self.tls_private_key_file) {
            return Ok((certificate.clone(), key.clone()));
        }

        let dir = self.cert_dir.as_ref().ok_or("--tls-cert-file or --cert-dir is required")?;
        let certificate = dir.join("apiserver.crt");
        let key = dir.join("apiserver.key");

        // If only one of the two files exists, it is not overwritten, and loading the pair fails.
        if !certificate.exists() && !key.exists() {
            let names = ["localhost", "kubernetes", "kubernetes.default", "kubernetes.default.svc"];
            let pki = Pki::open(dir, jiff::Timestamp::now())?;
            pki.server("apiserver", "kube-apiserver", &names, &[Ipv4Addr::LOCALHOST.into(), address])?;
        }
        Ok((certificate, key))
    }
}
