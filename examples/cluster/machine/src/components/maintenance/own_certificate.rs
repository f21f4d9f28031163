//! Checks an API server certificate that the operator has provided, since the cluster never replaces it.

use kube_api_pki::pki::{Certificate, is_signed_by};
use kube_shared_base::text;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;

use crate::components::certificates;
use crate::components::health::Reason;
use crate::resolve::specs::CertificatesSpec;
use crate::state::fence;
use crate::state::keys::split_certificates;

const FILE: &str = "pki/apiserver.crt";

/// Returns each possible fault with its cause, which is `None` if the certificate does not have that fault.
pub(crate) fn faults(spec: &CertificatesSpec) -> [(Reason, Option<String>); 2] {
    // A worker has no such file, and so neither fault.
    let pem = text::read(spec.node.data_dir.join(FILE)).unwrap_or_default();
    let is_provided = Certificate::parse(&pem).is_some_and(|certificate| !certificate.is_managed());

    let mut name_fault = None;
    let mut trust_fault = None;
    if is_provided {
        let missing = missing_names(&pem, required_names(spec));
        if !missing.is_empty() {
            name_fault = Some(format!("{FILE} lacks the names {}", missing.join(", ")));
        }
        if !is_trusted(&pem, spec) {
            trust_fault = Some(format!("{FILE} is not signed by the cluster's CA"));
        }
    }

    [(Reason::CertificateNameMissing, name_fault), (Reason::CertificateUntrusted, trust_fault)]
}

/// Returns whether one of the cluster's CAs has signed any certificate of the chain.
fn is_trusted(chain: &str, spec: &CertificatesSpec) -> bool {
    let bundle = text::read(spec.node.data_dir.join("pki/ca.crt")).unwrap_or_default();
    split_certificates(chain).any(|link| split_certificates(&bundle).any(|ca| is_signed_by(link, ca)))
}

/// Returns the DNS names and IPs under which clients verify the API server.
fn required_names(spec: &CertificatesSpec) -> Vec<String> {
    let (mut names, ips) = certificates::api_server_names(spec).unwrap_or_default();
    names.extend(ips.iter().map(ToString::to_string));

    // Workers require only the name of the latest recovery.
    let epochs = fence::read_epochs(&spec.node.data_dir).unwrap_or_default();
    if let Some(latest) = epochs.last() {
        names.push(latest.server_name());
    }

    names.sort();
    names.dedup();
    names
}

/// Returns the `names` for which the certificate is not valid.
fn missing_names(pem: &str, mut names: Vec<String>) -> Vec<String> {
    let Ok(der) = CertificateDer::from_pem_slice(pem.as_bytes()) else { return names };
    let Ok(certificate) = ParsedCertificate::try_from(&der) else { return names };
    names.retain(|name| {
        // A wildcard is required to match some name below it.
        ServerName::try_from(name.replace('*', "any"))
            .is_ok_and(|name| rustls::client::verify_server_name(&certificate, &name).is_err())
    });
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::MachineConfig;
    use crate::state::pki;

    #[test]
    fn own_certificate_needs_all_names_and_cluster_signature() {
        let dir = tempfile::tempdir().unwrap();
        let mut machine = MachineConfig::new(dir.path());
        machine.maintenance.tls_san = vec!["api.example.test".into(), "api.other.test".into()];
        let spec = CertificatesSpec::detect(&machine);
        certificates::api_server(&spec, &pki::open(&machine.data_dir).unwrap()).unwrap();
        assert_eq!(faults(&spec).map(|(_, cause)| cause), [None, None]);

        let names = ["*.example.test", "127.0.0.1"].map(String::from);
        std::fs::write(dir.path().join(FILE), rcgen::generate_simple_self_signed(names).unwrap().cert.pem())
            .unwrap();
        let [missing, untrusted] = faults(&spec).map(|(_, cause)| cause.unwrap());
        assert!(
            missing.contains("api.other.test") && missing.contains("kubernetes.default.svc"),
            "{missing}"
        );
        assert!(!missing.contains("api.example.test") && !missing.contains("127.0.0.1"), "{missing}");
        assert!(untrusted.contains("not signed"));
    }
}
