//! The `--cluster-signing-*` flags for signing CertificateSigningRequests.

use std::time::Duration;

use kube_api_values::duration;
use kube_cluster_compose::Failure;
use kube_ctrl::ControllerManager;
use kube_ctrl::certificates::Authority;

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

type CertKeyFlags<'f> = [&'f Option<String>; 2];

impl SignerFlags {
    /// Configures the controller manager's signing CAs.
    pub(crate) fn apply(&self, mut manager: ControllerManager) -> Result<ControllerManager, Failure> {
        let shared_ca =
            self.load_ca("", [&self.cluster_signing_cert_file, &self.cluster_signing_key_file])?;
        for (flag, signer, files) in self.per_signer_flags() {
            let Some(authority) = self.load_ca(flag, files)? else { continue };
            if shared_ca.is_some() {
                let both = format!(
                    "--cluster-signing-{{cert,key}}-file and --cluster-signing-{flag}{{cert,key}}-file"
                );
                return Err(format!("cannot specify {both} at the same time").into());
            }
            manager = manager.signing_for(&format!("kubernetes.io/{signer}"), authority)?;
        }
        Ok(shared_ca.into_iter().fold(manager, ControllerManager::signing))
    }

    /// Returns each signer's part of its flag names, its signer name and its CA files.
    #[rustfmt::skip]
    fn per_signer_flags(&self) -> [(&'static str, &'static str, CertKeyFlags<'_>); 4] {
        [
            ("kube-apiserver-client-", "kube-apiserver-client",
                [&self.cluster_signing_kube_apiserver_client_cert_file, &self.cluster_signing_kube_apiserver_client_key_file]),
            ("kubelet-client-", "kube-apiserver-client-kubelet",
                [&self.cluster_signing_kubelet_client_cert_file, &self.cluster_signing_kubelet_client_key_file]),
            ("kubelet-serving-", "kubelet-serving",
                [&self.cluster_signing_kubelet_serving_cert_file, &self.cluster_signing_kubelet_serving_key_file]),
            ("legacy-unknown-", "legacy-unknown",
                [&self.cluster_signing_legacy_unknown_cert_file, &self.cluster_signing_legacy_unknown_key_file]),
        ]
    }

    fn load_ca(&self, flag: &str, files: CertKeyFlags<'_>) -> Result<Option<Authority>, Failure> {
        let read =
            |path: &str| kube_shared_base::text::read(path).map_err(|error| format!("{path}: {error}"));
        match files.map(|path| path.as_deref().filter(|path| !path.is_empty())) {
            [None, None] => Ok(None),
            [Some(cert), Some(key)] => Ok(Some(
                Authority::new(&read(cert)?, &read(key)?)?.for_at_most(self.cluster_signing_duration),
            )),
            _ => Err(format!(
                "--cluster-signing-{flag}cert-file and --cluster-signing-{flag}key-file go together"
            )
            .into()),
        }
    }
}
