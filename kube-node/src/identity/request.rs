//! Builds the node's CertificateSigningRequests.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestSpec};
use kube::api::ObjectMeta;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, PKCS_ECDSA_P256_SHA256, SanType};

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
        if self == Self::Serving { Some(&config.node_name) } else { None }
    }

    /// Returns whether a certificate has the common name and subject alternative names that a new CSR would
    /// request.
    pub(super) fn matches_config(self, certificate: &NodeCertificate, config: &IdentityConfig) -> bool {
        let mut expected: BTreeSet<_> = self.ips(config).iter().map(IpAddr::to_string).collect();
        if let Some(name) = self.dns_name(config) {
            expected.insert(name.to_owned());
        }
        certificate.common_name() == node_user_name(config) && *certificate.subject_alt_names() == expected
    }
}

fn node_user_name(config: &IdentityConfig) -> String {
    format!("system:node:{}", config.node_name)
}

/// Generates a PEM private key and the CertificateSigningRequest object for it.
pub(super) fn build_csr(
    kind: CertificateKind,
    config: &IdentityConfig,
) -> Result<(String, CertificateSigningRequest)> {
    let (key, request_pem) = generate_request(kind, config).map_err(|error| {
        Error::Invalid(format!("failed to create a certificate request for {:?}: {error}", config.node_name))
    })?;

    let request = CertificateSigningRequest {
        metadata: ObjectMeta { generate_name: Some("csr-".to_owned()), ..ObjectMeta::default() },
        spec: CertificateSigningRequestSpec {
            request: ByteString(request_pem.into_bytes()),
            signer_name: kind.signer().to_owned(),
            usages: Some(vec!["digital signature".to_owned(), kind.usage().to_owned()]),
            ..CertificateSigningRequestSpec::default()
        },
        status: None,
    };
    Ok((key.serialize_pem(), request))
}

/// Generates a key, and a PEM PKCS#10 request that is signed with it.
fn generate_request(
    kind: CertificateKind,
    config: &IdentityConfig,
) -> Result<(KeyPair, String), rcgen::Error> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;

    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
    params.distinguished_name.push(DnType::CommonName, node_user_name(config));
    if let Some(name) = kind.dns_name(config) {
        params.subject_alt_names.push(SanType::DnsName(name.try_into()?));
    }
    params.subject_alt_names.extend(kind.ips(config).iter().copied().map(SanType::IpAddress));

    let request_pem = params.serialize_request(&key)?.pem()?;
    Ok((key, request_pem))
}
