//! Verifies CA certificates that are presented as end-entity certificates.
//!
//! A self-signed certificate that doubles as the trusted CA usually has the CA flag set. Go accepts it as an
//! end-entity certificate, but webpki never does, regardless of the issuer. So a certificate that is
//! byte-for-byte one of the trusted CAs is verified here. Any other certificate with the CA flag is still
//! rejected.

use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::{CertificateError, Error};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ExtendedKeyUsage, ParsedExtension};
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;
use x509_parser::time::ASN1Time;

/// The trusted CA certificates, and the serial numbers of revoked certificates.
#[derive(Debug, Default)]
pub(super) struct CaAsLeafVerifier {
    ca_certificates: Vec<CertificateDer<'static>>,
    revoked_serials: Vec<Vec<u8>>,
}

/// The side of a TLS connection that presents a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConnectionSide {
    Client,
    Server,
}

impl CaAsLeafVerifier {
    /// Trusts the given CAs, except those whose serial numbers are in the CRLs.
    pub(super) fn new(
        ca_certificates: Vec<CertificateDer<'static>>,
        crls: &[CertificateRevocationListDer<'static>],
    ) -> Result<Self, Error> {
        let mut serials = Vec::new();
        for list in crls {
            let (_, list) =
                CertificateRevocationList::from_der(list).map_err(|_| CertificateError::BadEncoding)?;
            serials.extend(list.iter_revoked_certificates().map(|entry| entry.raw_serial().to_vec()));
        }
        Ok(Self { ca_certificates, revoked_serials: serials })
    }

    /// Verifies a certificate at the time `now`. Returns `None` if it is not a trusted CA and must be
    /// verified normally.
    pub(super) fn check(
        &self,
        certificate: &CertificateDer<'_>,
        now: UnixTime,
        side: ConnectionSide,
    ) -> Option<Result<(), CertificateError>> {
        if !self.ca_certificates.contains(certificate) {
            return None;
        }
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        parsed.is_ca().then(|| self.verify_parsed(&parsed, now, side))
    }

    fn verify_parsed(
        &self,
        certificate: &X509Certificate<'_>,
        now: UnixTime,
        side: ConnectionSide,
    ) -> Result<(), CertificateError> {
        let now = i64::try_from(now.as_secs()).ok().and_then(|now| ASN1Time::from_timestamp(now).ok());
        let now = now.ok_or(CertificateError::BadEncoding)?;
        if now < certificate.validity().not_before {
            return Err(CertificateError::NotValidYet);
        }
        if now > certificate.validity().not_after {
            return Err(CertificateError::Expired);
        }
        if self.revoked_serials.iter().any(|number| number == certificate.raw_serial()) {
            return Err(CertificateError::Revoked);
        }
        for extension in certificate.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::ExtendedKeyUsage(usage) if !allows_side(usage, side) => {
                    return Err(CertificateError::InvalidPurpose);
                }
                ParsedExtension::UnsupportedExtension { .. } | ParsedExtension::ParseError { .. }
                    if extension.critical =>
                {
                    return Err(CertificateError::UnhandledCriticalExtension);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn allows_side(usage: &ExtendedKeyUsage<'_>, side: ConnectionSide) -> bool {
    let is_allowed = match side {
        ConnectionSide::Client => usage.client_auth,
        ConnectionSide::Server => usage.server_auth,
    };
    usage.any || is_allowed
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{
        BasicConstraints, CertificateParams, CertificateRevocationListParams, ExtendedKeyUsagePurpose, IsCa,
        Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber, date_time_ymd,
    };

    use super::*;

    fn params() -> CertificateParams {
        let mut params = CertificateParams::new(vec!["a.example".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_before = date_time_ymd(2001, 1, 1);
        params.not_after = date_time_ymd(2003, 1, 1);
        params.serial_number = Some(SerialNumber::from(vec![7, 1]));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params
    }

    fn self_signed(params: &CertificateParams) -> CertificateDer<'static> {
        params.self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap().into()
    }

    /// Verifies a certificate as a client certificate at the start of `year`.
    fn check(
        verifier: &CaAsLeafVerifier,
        certificate: &CertificateDer<'_>,
        year: u64,
    ) -> Option<Result<(), CertificateError>> {
        let now = Duration::from_secs((year - 1970) * 31_557_600);
        verifier.check(certificate, UnixTime::since_unix_epoch(now), ConnectionSide::Client)
    }

    #[test]
    fn ca_as_leaf_is_accepted_within_validity_period() {
        let own = self_signed(&params());
        let verifier = CaAsLeafVerifier::new(vec![own.clone()], &[]).unwrap();
        assert_eq!(check(&verifier, &own, 2002), Some(Ok(())));
        assert_eq!(check(&verifier, &own, 2000), Some(Err(CertificateError::NotValidYet)));
        assert_eq!(check(&verifier, &own, 2004), Some(Err(CertificateError::Expired)));
    }

    #[test]
    fn ca_as_leaf_defers_other_certificates_to_webpki() {
        let (own, other) = (self_signed(&params()), self_signed(&params()));
        let mut params = params();
        params.is_ca = IsCa::ExplicitNoCa;
        let leaf = self_signed(&params);
        let verifier = CaAsLeafVerifier::new(vec![own.clone(), leaf.clone()], &[]).unwrap();
        assert_eq!(check(&verifier, &other, 2002), None, "it has the same name, and another key");
        assert_eq!(check(&verifier, &leaf, 2002), None, "it may not sign others");
        let truncated = CertificateDer::from(own[..own.len() - 1].to_vec());
        assert_eq!(check(&verifier, &truncated, 2002), None);
    }

    #[test]
    fn ca_as_leaf_requires_matching_extended_key_usage() {
        let own = |purpose| {
            let mut params = params();
            params.extended_key_usages = vec![purpose];
            let own = self_signed(&params);
            check(&CaAsLeafVerifier::new(vec![own.clone()], &[]).unwrap(), &own, 2002).unwrap()
        };
        assert_eq!(own(ExtendedKeyUsagePurpose::ClientAuth), Ok(()));
        assert_eq!(own(ExtendedKeyUsagePurpose::Any), Ok(()));
        assert_eq!(own(ExtendedKeyUsagePurpose::ServerAuth), Err(CertificateError::InvalidPurpose));
    }

    #[test]
    fn ca_as_leaf_rejects_unknown_critical_extension() {
        let mut params = params();
        let mut unknown = rcgen::CustomExtension::from_oid_content(&[1, 3, 6, 1, 4, 1, 9999], vec![5, 0]);
        unknown.set_criticality(true);
        params.custom_extensions.push(unknown);
        let own = self_signed(&params);
        let verifier = CaAsLeafVerifier::new(vec![own.clone()], &[]).unwrap();
        assert_eq!(check(&verifier, &own, 2002), Some(Err(CertificateError::UnhandledCriticalExtension)));
    }

    #[test]
    fn ca_as_leaf_is_rejected_when_listed_in_crl() {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let own: CertificateDer<'static> = params().self_signed(&key).unwrap().into();
        let listing = |number: Vec<u8>| {
            let revoked = RevokedCertParams {
                serial_number: SerialNumber::from(number),
                revocation_time: date_time_ymd(2001, 2, 1),
                reason_code: None,
                invalidity_date: None,
            };
            let list = CertificateRevocationListParams {
                this_update: date_time_ymd(2001, 2, 1),
                next_update: date_time_ymd(2003, 1, 1),
                crl_number: SerialNumber::from(1),
                issuing_distribution_point: None,
                revoked_certs: vec![revoked],
                key_identifier_method: KeyIdMethod::Sha256,
            };
            let list = list.signed_by(&Issuer::from_params(&params(), &key)).unwrap();
            let verifier = CaAsLeafVerifier::new(vec![own.clone()], &[list.into()]).unwrap();
            check(&verifier, &own, 2002)
        };
        assert_eq!(listing(vec![7, 1]), Some(Err(CertificateError::Revoked)));
        assert_eq!(listing(vec![7, 2]), Some(Ok(())));
        assert!(CaAsLeafVerifier::new(Vec::new(), &[vec![1].into()]).is_err(), "it is no list");
    }
}
