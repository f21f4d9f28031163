//! Parses X.509 certificate requests, and validates them against the rules of the built-in signers.

use std::collections::BTreeSet;

use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::cri_attributes::ParsedCriAttribute;
use x509_parser::extensions::{GeneralName, ParsedExtension, X509Extension};
use x509_parser::prelude::FromDer;
use x509_parser::x509::AttributeTypeAndValue;

pub(super) const KUBELET_CLIENT: &str = "kubernetes.io/kube-apiserver-client-kubelet";
pub(super) const KUBELET_SERVING: &str = "kubernetes.io/kubelet-serving";
pub(super) const API_SERVER_CLIENT: &str = "kubernetes.io/kube-apiserver-client";
pub(super) const LEGACY_UNKNOWN: &str = "kubernetes.io/legacy-unknown";

/// A parsed PKCS#10 certificate request with a verified signature.
#[derive(Debug, Default)]
pub(super) struct ParsedCsr {
    pub(super) common_name: String,
    organizations: Vec<String>,
    /// The types of subject alternative name (SAN) present in the request.
    san_types: BTreeSet<SanType>,
    /// The subject as raw DER. The public key and the SAN extension below are raw DER too.
    pub(super) subject: Vec<u8>,
    pub(super) public_key: Vec<u8>,
    pub(super) san_extension: Option<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SanType {
    Dns,
    Email,
    Ip,
    Uri,
}

impl ParsedCsr {
    /// Parses a PEM certificate request. Returns `None` if it is malformed, if its signature does not
    /// match its key, or if its subject is ambiguous: several common names, or names in an unsupported string
    /// encoding.
    pub(super) fn parse(pem: &[u8]) -> Option<Self> {
        let (_, pem) = x509_parser::pem::parse_x509_pem(pem).ok()?;
        if pem.label != "CERTIFICATE REQUEST" {
            return None;
        }
        let (_, request) = X509CertificationRequest::from_der(&pem.contents).ok()?;
        request.verify_signature().ok()?;
        let info = &request.certification_request_info;

        let extensions = info.iter_attributes().filter_map(|attribute| match attribute.parsed_attribute() {
            ParsedCriAttribute::ExtensionRequest(requested) => Some(&requested.extensions),
            _ => None,
        });
        let san_extension = extensions.flatten().find(|extension| san_types(extension).is_some());
        let common_names = decode_names(info.subject.iter_common_name())?;
        if common_names.len() > 1 {
            return None;
        }

        Some(Self {
            common_name: common_names.into_iter().next().unwrap_or_default(),
            organizations: decode_names(info.subject.iter_organization())?,
            san_types: san_extension.and_then(san_types).unwrap_or_default(),
            subject: info.subject.as_raw().to_vec(),
            public_key: info.subject_pki.raw.to_vec(),
            san_extension: san_extension.map(|extension| extension.value.to_vec()),
        })
    }

    /// Validates the request and its usages against a signer's rules. The error is upstream's validation message.
    pub(super) fn validate(&self, signer: &str, usages: &[String]) -> Result<(), String> {
        match signer {
            KUBELET_CLIENT => self.validate_kubelet(usages, "client auth"),
            KUBELET_SERVING => self.validate_kubelet(usages, "server auth"),
            API_SERVER_CLIENT => validate_client_usages(usages),
            _ => Ok(()),
        }
    }

    fn validate_kubelet(&self, usages: &[String], purpose: &'static str) -> Result<(), String> {
        if self.organizations != ["system:nodes"] {
            return Err("subject organization is not system:nodes".to_owned());
        }

        // Only a serving certificate names hosts.
        let is_serving = purpose == "server auth";
        let has_dns = self.san_types.contains(&SanType::Dns);
        let has_ip = self.san_types.contains(&SanType::Ip);
        if is_serving && !has_dns && !has_ip {
            return Err("DNS or IP subjectAltName is required".to_owned());
        }
        if !is_serving && has_dns {
            return Err("DNS subjectAltNames are not allowed".to_owned());
        }
        if self.san_types.contains(&SanType::Email) {
            return Err("Email subjectAltNames are not allowed".to_owned());
        }
        if !is_serving && has_ip {
            return Err("IP subjectAltNames are not allowed".to_owned());
        }
        if self.san_types.contains(&SanType::Uri) {
            return Err("URI subjectAltNames are not allowed".to_owned());
        }

        if !self.common_name.starts_with("system:node:") {
            return Err("subject common name does not begin with system:node:".to_owned());
        }
        validate_kubelet_usages(usages, purpose)
    }
}

/// Returns the values of a subject's attributes, or `None` if one has an unsupported string encoding.
fn decode_names<'a, 'der: 'a>(
    names: impl Iterator<Item = &'a AttributeTypeAndValue<'der>>,
) -> Option<Vec<String>> {
    names.map(|name| name.as_str().ok().map(str::to_owned)).collect()
}

fn validate_kubelet_usages(usages: &[String], purpose: &str) -> Result<(), String> {
    let expected = BTreeSet::from(["digital signature", "key encipherment", purpose]);

    // The `key encipherment` usage is optional, since only RSA keys support it.
    let mut requested: BTreeSet<&str> = usages.iter().map(String::as_str).collect();
    requested.insert("key encipherment");

    if requested != expected {
        let expected: Vec<&str> = expected.into_iter().collect();
        return Err(format!("usages did not match [{}]", expected.join(" ")));
    }
    Ok(())
}

fn validate_client_usages(usages: &[String]) -> Result<(), String> {
    for usage in usages {
        if !matches!(usage.as_str(), "digital signature" | "key encipherment" | "client auth") {
            return Err(format!("invalid usage for client certificate: {usage}"));
        }
    }
    if !usages.iter().any(|usage| usage == "client auth") {
        return Err("missing required usage for client certificate: client auth".to_owned());
    }
    Ok(())
}

/// Returns the SAN types in an extension, or `None` if it is not a SAN extension.
fn san_types(extension: &X509Extension<'_>) -> Option<BTreeSet<SanType>> {
    let ParsedExtension::SubjectAlternativeName(names) = extension.parsed_extension() else { return None };
    Some(names.general_names.iter().filter_map(san_type).collect())
}

fn san_type(name: &GeneralName<'_>) -> Option<SanType> {
    match name {
        GeneralName::DNSName(_) => Some(SanType::Dns),
        GeneralName::RFC822Name(_) => Some(SanType::Email),
        GeneralName::IPAddress(_) => Some(SanType::Ip),
        GeneralName::URI(_) => Some(SanType::Uri),
        _ => None,
    }
}
