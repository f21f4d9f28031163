//! The `--cluster-signing-*` flags for signing CertificateSigningRequests.

use std::path::Path;
use std::time::Duration;

use kube_api_values::duration;
use kube_cluster_compose::Failure;
use kube_ctrl::ControllerManager;
use kube_ctrl::certificates::Authority;

use crate::flags::files::read_text;

/// The CA files for signing CertificateSigningRequests. The paths are strings because kubeadm passes empty
/// values when the CA is external.
#[derive(clap::Args)]
pub(crate) struct SignerFlags {
    /// The CA that signs CertificateSigningRequests.
    #[arg(long, value_name = "FILE")]
    cluster_signing_cert_file: Option<String>,
    /// The private key for --cluster-signing-cert-file.
    #[arg(long, value_name = "FILE")]
    cluster_signing_key_file: Option<String>,
    /// The CA of the signer kubernetes.io/kube-apiserver-client. Use it instead of
    /// --cluster-signing-cert-file, which sets one CA for all signers.
    #[arg(long, value_name = "FILE")]
    cluster_signing_kube_apiserver_client_cert_file: Option<String>,
    /// The private key of the signer kubernetes.io/kube-apiserver-client.
    #[arg(long, value_name = "FILE")]
    cluster_signing_kube_apiserver_client_key_file: Option<String>,
    /// The CA of the signer kubernetes.io/kube-apiserver-client-kubelet.
    #[arg(long, value_name = "FILE")]
    cluster_signing_kubelet_client_cert_file: Option<String>,
    /// The private key of the signer kubernetes.io/kube-apiserver-client-kubelet.
    #[arg(long, value_name = "FILE")]
    cluster_signing_kubelet_client_key_file: Option<String>,
    /// The CA of the signer kubernetes.io/kubelet-serving.
    #[arg(long, value_name = "FILE")]
    cluster_signing_kubelet_serving_cert_file: Option<String>,
    /// The private key of the signer kubernetes.io/kubelet-serving.
    #[arg(long, value_name = "FILE")]
    cluster_signing_kubelet_serving_key_file: Option<String>,
    /// The CA of the signer kubernetes.io/legacy-unknown.
    #[arg(long, value_name = "FILE")]
    cluster_signing_legacy_unknown_cert_file: Option<String>,
    /// The private key of the signer kubernetes.io/legacy-unknown.
    #[arg(long, value_name = "FILE")]
    cluster_signing_legacy_unknown_key_file: Option<String>,
    /// The maximum lifetime of a signed certificate.
    #[arg(long, default_value = "8760h", value_parser = duration::parse_unsigned, value_name = "DURATION")]
    cluster_signing_duration: Duration,
}

/// The values of one pair of `-cert-file` and `-key-file` flags.
struct CaFlags<'f> {
    /// The part of both flag names before `-cert-file` and `-key-file`.
    prefix: &'static str,
    cert_file: Option<&'f str>,
    key_file: Option<&'f str>,
}

impl SignerFlags {
    /// Configures the controller manager's signing CAs: either one for all signers, or one for each.
    pub(crate) fn apply(&self, mut manager: ControllerManager) -> Result<ControllerManager, Failure> {
        let shared_ca = self.load_ca(&CaFlags {
            prefix: "--cluster-signing",
            cert_file: self.cluster_signing_cert_file.as_deref(),
            key_file: self.cluster_signing_key_file.as_deref(),
        })?;

        for (signer, flags) in self.per_signer_flags() {
            let Some(authority) = self.load_ca(&flags)? else { continue };
            if shared_ca.is_some() {
                let both =
                    format!("--cluster-signing-{{cert,key}}-file and {}-{{cert,key}}-file", flags.prefix);
                return Err(format!("cannot specify {both} at the same time").into());
            }
            manager = manager.signing_for(signer, authority)?;
        }

        if let Some(authority) = shared_ca {
            manager = manager.signing(authority);
        }
        Ok(manager)
    }

    /// Returns each signer's name with its flags.
    fn per_signer_flags(&self) -> [(&'static str, CaFlags<'_>); 4] {
        let api_server_client = CaFlags {
            prefix: "--cluster-signing-kube-apiserver-client",
            cert_file: self.cluster_signing_kube_apiserver_client_cert_file.as_deref(),
            key_file: self.cluster_signing_kube_apiserver_client_key_file.as_deref(),
        };
        let kubelet_client = CaFlags {
            prefix: "--cluster-signing-kubelet-client",
            cert_file: self.cluster_signing_kubelet_client_cert_file.as_deref(),
            key_file: self.cluster_signing_kubelet_client_key_file.as_deref(),
        };
        let kubelet_serving = CaFlags {
            prefix: "--cluster-signing-kubelet-serving",
            cert_file: self.cluster_signing_kubelet_serving_cert_file.as_deref(),
            key_file: self.cluster_signing_kubelet_serving_key_file.as_deref(),
        };
        let legacy_unknown = CaFlags {
            prefix: "--cluster-signing-legacy-unknown",
            cert_file: self.cluster_signing_legacy_unknown_cert_file.as_deref(),
            key_file: self.cluster_signing_legacy_unknown_key_file.as_deref(),
        };

        [
            ("kubernetes.io/kube-apiserver-client", api_server_client),
            ("kubernetes.io/kube-apiserver-client-kubelet", kubelet_client),
            ("kubernetes.io/kubelet-serving", kubelet_serving),
            ("kubernetes.io/legacy-unknown", legacy_unknown),
        ]
    }

    /// Loads a CA, or returns `None` if both of its flags are absent or empty.
    fn load_ca(&self, flags: &CaFlags<'_>) -> Result<Option<Authority>, Failure> {
        let cert_file = flags.cert_file.unwrap_or_default();
        let key_file = flags.key_file.unwrap_or_default();
        if cert_file.is_empty() && key_file.is_empty() {
            return Ok(None);
        }
        if cert_file.is_empty() || key_file.is_empty() {
            let prefix = flags.prefix;
            return Err(format!("{prefix}-cert-file and {prefix}-key-file go together").into());
        }

        let cert = read_text(Path::new(cert_file))?;
        let key = read_text(Path::new(key_file))?;
        Ok(Some(Authority::new(&cert, &key)?.for_at_most(self.cluster_signing_duration)))
    }
}
