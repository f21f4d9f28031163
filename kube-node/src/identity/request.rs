//! The node's certificate requests.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::ByteString;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, PKCS_ECDSA_P256_SHA256, SanType};
use serde_json::{Value, json};

use super::{IdentityConfig, NodeCertificate};
use crate::{Error, Result};

/// What a certificate is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// To be the node to the API server.
    Client,
    /// To serve the API server.
    Serving,
}

impl Purpose {
    /// Upstream's name of the file.
    pub(super) fn file(self) -> &'static str {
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

    fn names(self, config: &IdentityConfig) -> Option<&str> {
        (self == Self::Serving).then_some(config.node_name.as_str())
    }

    /// Whether a certificate says what would be asked for now.
    pub(super) fn fits(self, certificate: &NodeCertificate, config: &IdentityConfig) -> bool {
        let ips = self.ips(config).iter().map(IpAddr::to_string);
        let wanted: BTreeSet<_> = self.names(config).map(str::to_owned).into_iter().chain(ips).collect();
        certificate.common_name() == user(config) && *certificate.alternatives() == wanted
    }
}

fn user(config: &IdentityConfig) -> String {
    format!("system:node:{}", config.node_name)
}

/// A new private key, PEM, and the object that asks for its certificate.
pub(super) fn request(purpose: Purpose, config: &IdentityConfig) -> Result<(String, Value)> {
    let invalid = |error: rcgen::Error| {
        Error::Invalid(format!("failed to create a certificate request for {:?}: {error}", config.node_name))
    };
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(invalid)?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
    params.distinguished_name.push(DnType::CommonName, user(config));
    if let Some(name) = purpose.names(config) {
        params.subject_alt_names.push(SanType::DnsName(name.try_into().map_err(invalid)?));
    }
    params.subject_alt_names.extend(purpose.ips(config).iter().copied().map(SanType::IpAddress));
    let pem = params.serialize_request(&key).and_then(|request| request.pem()).map_err(invalid)?;
    let spec = json!({"request": ByteString(pem.into_bytes()), "signerName": purpose.signer(),
        "usages": ["digital signature", purpose.usage()]});
    Ok((key.serialize_pem(), json!({"metadata": {"generateName": "csr-"}, "spec": spec})))
}
