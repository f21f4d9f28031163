//! Builds the node's CertificateSigningRequests.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::ByteString;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, PKCS_ECDSA_P256_SHA256, SanType};
use serde_json::{Value, json};

use super::{IdentityConfig, NodeCertificate};
use crate::{Error, Result};

/// Whether a node certificate is a client or a serving certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CertificateKind {
    /// Authenticates the node to the API server.
    Client,
    /// Serves the kubelet's HTTPS API.
    Serving,
}

impl CertificateKind {
    /// Returns the certificate's file name, which matches upstream.
    pub(super) fn file_name(self) -> &'static str {
        match self {
            Self::Client => "kubelet-client-current.pem",
            Self::Serving => "kubelet-server-current.pem",
        }
    }

    fn signer(self) -> &'static str {
        match self {
            Self::Client => "kubernetes.io/kube-apiserver-client-kubelet",
            Self::Serving => "kubernetes.io/kubelet-serving",
        }
    }

    fn usage(self) -> &'static str {
        match self {
            Self::Client => "client auth",
            Self::Serving => "server auth",
        }
    }

    fn ips(self, config: &IdentityConfig) -> &[IpAddr] {
        if self == Self::Serving { &config.ips } else { &[] }
    }

    fn dns_name(self, config: &IdentityConfig) -> Option<&str> {
        (self == Self::Serving).then_some(config.node_name.as_str())
    }

    /// Returns whether a certificate has the common name and subject alternative names that a new CSR would
    /// request.
    pub(super) fn matches_config(self, certificate: &NodeCertificate, config: &IdentityConfig) -> bool {
        let ips = self.ips(config).iter().map(IpAddr::to_string);
        let expected: BTreeSet<_> = self.dns_name(config).map(str::to_owned).into_iter().chain(ips).collect();
        certificate.common_name() == node_user_name(config) && *certificate.subject_alt_names() == expected
    }
}

fn node_user_name(config: &IdentityConfig) -> String {
    format!("system:node:{}", config.node_name)
}

/// Generates a PEM private key and the CertificateSigningRequest object for it.
pub(super) fn build_csr(purpose: CertificateKind, config: &IdentityConfig) -> Result<(String, Value)> {
    let invalid = |error: rcgen::Error| {
        Error::Invalid(format!("failed to create a certificate request for {:?}: {error}", config.node_name))
    };
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(invalid)?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
    params.distinguished_name.push(DnType::CommonName, node_user_name(config));
    if let Some(name) = purpose.dns_name(config) {
        params.subject_alt_names.push(SanType::DnsName(name.try_into().map_err(invalid)?));
    }
    params.subject_alt_names.extend(purpose.ips(config).iter().copied().map(SanType::IpAddress));
    let pem = params.serialize_request(&key).and_then(|request| request.pem()).map_err(invalid)?;
    let spec = json!({"request": ByteString(pem.into_bytes()), "signerName": purpose.signer(),
        "usages": ["digital signature", purpose.usage()]});
    Ok((key.serialize_pem(), json!({"metadata": {"generateName": "csr-"}, "spec": spec})))
}
