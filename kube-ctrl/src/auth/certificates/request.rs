//! Parses X.509 certificate requests, and validates them against the rules of the built-in signers.

use std::collections::BTreeSet;

use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::cri_attributes::ParsedCriAttribute;
use x509_parser::error::{PEMError, X509Error};
use x509_parser::extensions::{GeneralName, ParsedExtension, X509Extension};
use x509_parser::nom;
use x509_parser::prelude::FromDer;
use x509_parser::x509::AttributeTypeAndValue;

pub(super) const KUBELET_CLIENT: &str = "kubernetes.io/kube-apiserver-client-kubelet";
pub(super) const KUBELET_SERVING: &str = "kubernetes.io/kubelet-serving";
pub(super) const API_SERVER_CLIENT: &str = "kubernetes.io/kube-apiserver-client";
pub(super) const LEGACY_UNKNOWN: &str = "kubernetes.io/legacy-unknown";

const CLIENT_AUTH: &str = "client auth";
const SERVER_AUTH: &str = "server auth";
const DIGITAL_SIGNATURE: &str = "digital signature";
const KEY_ENCIPHERMENT: &str = "key encipherment";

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

/// A certificate request is malformed, is not signed by its own key, or has an ambiguous subject.
#[derive(Debug, thiserror::Error)]
pub(super) enum ParseCsrError {
    #[error("invalid PEM")]
    Pem(#[source] nom::Err<PEMError>),
    #[error("the PEM block is not a CERTIFICATE REQUEST")]
    WrongLabel,
    #[error("invalid PKCS#10 request")]
    Der(#[source] nom::Err<X509Error>),
    #[error("the signature does not match the request's key")]
    Signature(#[source] X509Error),
    #[error("a name in the subject has an unsupported string encoding")]
    NameEncoding(#[source] X509Error),
    #[error("the subject has several common names")]
    SeveralCommonNames,
}

/// A request breaks a rule of its signer. The texts are upstream's validation messages.
#[derive(Debug, thiserror::Error)]
pub(super) enum ValidationError {
    #[error("subject organization is not system:nodes")]
    Organization,
    #[error("subject common name does not begin with system:node:")]
    CommonName,
    #[error("DNS or IP subjectAltName is required")]
    MissingSan,
    #[error("{} subjectAltNames are not allowed", .0.name())]
    ForbiddenSan(SanType),
    #[error("usages did not match [{}]", .expected.join(" "))]
    KubeletUsages { expected: Vec<&'static str> },
    #[error("invalid usage for client certificate: {usage}")]
    InvalidClientUsage { usage: String },
    #[error("missing required usage for client certificate: client auth")]
    MissingClientAuth,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SanType {
    Dns,
    Email,
    Ip,
    Uri,
}

impl SanType {
    fn name(self) -> &'static str {
        match self {
            Self::Dns => "DNS",
            Self::Email => "Email",
            Self::Ip => "IP",
            Self::Uri => "URI",
        }
    }
}

/// The side of a TLS connection on which a kubelet presents a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KubeletRole {
    Client,
    Server,
}

impl KubeletRole {
    fn required_usage(self) -> &'static str {
        match self {
            Self::Client => CLIENT_AUTH,
            Self::Server => SERVER_AUTH,
        }
    }

    /// Whether the certificate may have a SAN of this type. Only a serving certificate names hosts.
    fn allows(self, san_type: SanType) -> bool {
        self == Self::Server && matches!(san_type, SanType::Dns | SanType::Ip)
    }
}

impl ParsedCsr {
    /// Parses a PEM certificate request, and verifies its signature.
    pub(super) fn parse(pem: &[u8]) -> Result<Self, ParseCsrError> {
        let (_, pem) = x509_parser::pem::parse_x509_pem(pem).map_err(ParseCsrError::Pem)?;
        if pem.label != "CERTIFICATE REQUEST" {
            return Err(ParseCsrError::WrongLabel);
        }
        let (_, request) = X509CertificationRequest::from_der(&pem.contents).map_err(ParseCsrError::Der)?;
        request.verify_signature().map_err(ParseCsrError::Signature)?;
        let info = &request.certification_request_info;

        let extensions = info.iter_attributes().filter_map(|attribute| match attribute.parsed_attribute() {
            ParsedCriAttribute::ExtensionRequest(requested) => Some(&requested.extensions),
            _ => None,
        });
        let san_extension = extensions.flatten().find(|extension| san_types(extension).is_some());
        let common_names = decode_names(info.subject.iter_common_name())?;
        if common_names.len() > 1 {
            return Err(ParseCsrError::SeveralCommonNames);
        }

        Ok(Self {
            common_name: common_names.into_iter().next().unwrap_or_default(),
            organizations: decode_names(info.subject.iter_organization())?,
            san_types: san_extension.and_then(san_types).unwrap_or_default(),
            subject: info.subject.as_raw().to_vec(),
            public_key: info.subject_pki.raw.to_vec(),
            san_extension: san_extension.map(|extension| extension.value.to_vec()),
        })
    }

    /// Validates the request and its usages against a signer's rules.
    pub(super) fn validate(&self, signer: &str, usages: &[String]) -> Result<(), ValidationError> {
        match signer {
            KUBELET_CLIENT => self.validate_kubelet(usages, KubeletRole::Client),
            KUBELET_SERVING => self.validate_kubelet(usages, KubeletRole::Server),
            API_SERVER_CLIENT => validate_client_usages(usages),
            _ => Ok(()),
        }
    }

    fn validate_kubelet(&self, usages: &[String], role: KubeletRole) -> Result<(), ValidationError> {
        if self.organizations != ["system:nodes"] {
            return Err(ValidationError::Organization);
        }

        let names_host = self.san_types.contains(&SanType::Dns) || self.san_types.contains(&SanType::Ip);
        if role == KubeletRole::Server && !names_host {
            return Err(ValidationError::MissingSan);
        }
        if let Some(forbidden) = self.san_types.iter().find(|san_type| !role.allows(**san_type)) {
            return Err(ValidationError::ForbiddenSan(*forbidden));
        }

        if !self.common_name.starts_with("system:node:") {
            return Err(ValidationError::CommonName);
        }
        validate_kubelet_usages(usages, role)
    }
}

/// Returns the values of a subject's attributes.
fn decode_names<'a, 'der: 'a>(
    names: impl Iterator<Item = &'a AttributeTypeAndValue<'der>>,
) -> Result<Vec<String>, ParseCsrError> {
    names.map(|name| name.as_str().map(str::to_owned).map_err(ParseCsrError::NameEncoding)).collect()
}

fn validate_kubelet_usages(usages: &[String], role: KubeletRole) -> Result<(), ValidationError> {
    let expected = [DIGITAL_SIGNATURE, KEY_ENCIPHERMENT, role.required_usage()];

    // The `key encipherment` usage is optional, since only RSA keys support it.
    let mut requested: BTreeSet<&str> = usages.iter().map(String::as_str).collect();
    requested.insert(KEY_ENCIPHERMENT);

    if requested != BTreeSet::from(expected) {
        let mut expected = expected.to_vec();
        expected.sort_unstable();
        return Err(ValidationError::KubeletUsages { expected });
    }
    Ok(())
}

fn validate_client_usages(usages: &[String]) -> Result<(), ValidationError> {
    for usage in usages {
        if !matches!(usage.as_str(), DIGITAL_SIGNATURE | KEY_ENCIPHERMENT | CLIENT_AUTH) {
            return Err(ValidationError::InvalidClientUsage { usage: usage.clone() });
        }
    }
    if !usages.iter().any(|usage| usage == CLIENT_AUTH) {
        return Err(ValidationError::MissingClientAuth);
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
