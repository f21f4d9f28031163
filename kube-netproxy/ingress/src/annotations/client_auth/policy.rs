//! Checks a request's client certificate, and describes it to the backend.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue, StatusCode};

use crate::annotations::pattern::PathRegex;
use crate::forwarding::response::{ProxyResponse, redirect_response, text_response};
use crate::protocol::client_ca::{ChainError, ClientCa};
use crate::protocol::client_certificate::ClientCertificate;
use crate::protocol::headers::{remove_spellings, reset_connection_header};

const VERIFY: &str = "ssl-client-verify";
const SUBJECT: &str = "ssl-client-subject-dn";
const ISSUER: &str = "ssl-client-issuer-dn";
const CERTIFICATE: &str = "ssl-client-cert";

/// The client certificate settings of an Ingress.
#[derive(Debug)]
pub(crate) struct ClientAuth {
    pub(super) ca: Arc<ClientCa>,
    pub(super) mode: VerifyMode,
    /// The most intermediate certificates between a client's and the root.
    pub(super) depth: usize,
    pub(super) passes_certificate: bool,
    pub(super) subject_pattern: Option<PathRegex>,
    pub(super) error_page: Option<String>,
}

/// The values of `auth-tls-verify-client`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum VerifyMode {
    On,
    Optional,
    OptionalNoCa,
    Off,
}

/// The reason why a request's certificate is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CertificateDenied {
    Missing,
    Invalid,
    SubjectMismatch,
}

/// The values of `ssl-client-verify`, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum VerifyResult {
    None,
    Failed,
    Success,
}

/// The information that a backend gets about an admitted client.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientIdentity {
    result: VerifyResult,
    passes_certificate: bool,
}

impl ClientAuth {
    pub(crate) fn requests_certificate(&self) -> bool {
        self.mode != VerifyMode::Off
    }

    pub(crate) fn admit(
        &self,
        certificate: Option<&ClientCertificate>,
    ) -> Result<ClientIdentity, CertificateDenied> {
        // Another rule of the host may have requested the certificate.
        let certificate = if self.requests_certificate() { certificate } else { None };
        let result = match certificate.map(|certificate| certificate.verify(&self.ca, self.depth)) {
            None if self.mode == VerifyMode::On => return Err(CertificateDenied::Missing),
            None => VerifyResult::None,
            Some(Ok(())) => VerifyResult::Success,
            Some(Err(ChainError::UnknownIssuer)) if self.mode == VerifyMode::OptionalNoCa => {
                VerifyResult::Failed
            }
            Some(Err(_)) => return Err(CertificateDenied::Invalid),
        };

        let subject = certificate.map_or(&[][..], |certificate| certificate.subject.as_bytes());
        if self.subject_pattern.as_ref().is_some_and(|pattern| !pattern.is_match(subject)) {
            return Err(CertificateDenied::SubjectMismatch);
        }
        Ok(ClientIdentity { result, passes_certificate: self.passes_certificate })
    }

    /// Returns the response to a refused request, with ingress-nginx's status.
    pub(crate) fn denial_response(&self, denial: CertificateDenied) -> ProxyResponse {
        match (denial, &self.error_page) {
            (CertificateDenied::SubjectMismatch, _) => {
                text_response(StatusCode::FORBIDDEN, "the client certificate's subject is not allowed")
            }
            (_, Some(url)) => redirect_response(StatusCode::FOUND, url),
            (CertificateDenied::Missing, None) => {
                text_response(StatusCode::BAD_REQUEST, "a client certificate is required")
            }
            (CertificateDenied::Invalid, None) => {
                text_response(StatusCode::BAD_REQUEST, "the client certificate is not accepted")
            }
        }
    }
}

impl ClientIdentity {
    /// Combines the results of two Ingresses that cover one request. The worse one holds, since a backend would take
    /// another CA's `SUCCESS` for that of its own.
    pub(crate) fn combine(self, other: Self) -> Self {
        Self {
            result: self.result.min(other.result),
            passes_certificate: self.passes_certificate || other.passes_certificate,
        }
    }

    /// Replaces the `ssl-client-*` headers that the client has sent.
    pub(crate) fn set_headers(self, certificate: Option<&ClientCertificate>, headers: &mut HeaderMap) {
        for name in [VERIFY, SUBJECT, ISSUER, CERTIFICATE] {
            remove_spellings(headers, name);
        }
        reset_connection_header(headers);

        let result = match self.result {
            VerifyResult::None => "NONE",
            VerifyResult::Failed => "FAILED:unable to verify the first certificate",
            VerifyResult::Success => "SUCCESS",
        };
        headers.insert(VERIFY, HeaderValue::from_static(result));

        if let Some(certificate) = certificate
            && self.result != VerifyResult::None
        {
            headers.insert(SUBJECT, certificate.subject.clone());
            headers.insert(ISSUER, certificate.issuer.clone());
            if self.passes_certificate
                && let Some(pem) = certificate.escaped_pem()
            {
                headers.insert(CERTIFICATE, pem);
            }
        }
    }
}
