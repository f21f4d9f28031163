//! Compares a TLS certificate with the hosts that it must serve, and with the time.

use k8s_openapi::jiff::Timestamp;
use x509_parser::extensions::GeneralName;

use super::{Finding, Observed};

const MAX_LISTED_NAMES: usize = 5;
const RENEW: &str = "Renew the certificate, or check the issuer that should.";

/// The fields of an X.509 certificate that are checked.
#[derive(Clone, Debug)]
pub(crate) struct Certificate {
    /// The DNS names among the subject alternative names, in lower case.
    names: Vec<String>,
    subject: String,
    /// The start of the validity period, in seconds since the epoch.
    not_before: i64,
    /// The end of the validity period, in seconds since the epoch.
    not_after: i64,
}

impl Certificate {
    /// Returns `None` if `der` is not a valid certificate.
    pub(crate) fn parse(der: &[u8]) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;

        let mut names = Vec::new();
        if let Some(extension) = parsed.subject_alternative_name().ok()? {
            for name in &extension.value.general_names {
                if let GeneralName::DNSName(name) = name {
                    names.push(name.to_ascii_lowercase());
                }
            }
        }

        Some(Self {
            names,
            subject: parsed.subject().to_string(),
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
        })
    }

    /// Checks the names and dates. The issuer is not checked, since only the clients know which ones they trust.
    pub(super) fn check(&self, title: &str, hosts: &[&str], observed: &Observed) -> Finding {
        if let Some(host) = hosts.iter().find(|host| !self.is_valid_for(host)) {
            return Finding::error(format!(
                "{title} is not valid for host {host:?}: {}",
                self.describe_names()
            ))
            .remedy("Issue a certificate that has the host among its subject alternative names.");
        }

        let now = observed.now().as_second();
        let expiry = format_time(self.not_after);
        let is_in_last_tenth = self.not_after - now < (self.not_after - self.not_before) / 10;

        if now > self.not_after {
            Finding::error(format!("{title} expired at {expiry}")).remedy(RENEW)
        } else if now < self.not_before {
            Finding::error(format!("{title} is not valid before {}", format_time(self.not_before)))
                .remedy("Check the clocks of the issuer and of this machine.")
        } else if is_in_last_tenth {
            Finding::info(format!("{title} expires soon, at {expiry}")).remedy(RENEW)
        } else {
            Finding::ok(format!("{title} is valid until {expiry}: {}", self.describe_names()))
        }
    }

    fn is_valid_for(&self, host: &str) -> bool {
        self.names.iter().any(|name| covers(name, host))
    }

    fn describe_names(&self) -> String {
        match self.names.len() {
            0 => format!("it has no DNS name, and clients ignore its subject ({})", self.subject),
            1..=MAX_LISTED_NAMES => format!("it is for {}", self.names.join(", ")),
            _ => format!("it is for {} and others", self.names[..MAX_LISTED_NAMES].join(", ")),
        }
    }
}

/// Whether `pattern` matches `host`. A wildcard stands for exactly one label (RFC 9525, section 6.3).
pub(super) fn covers(pattern: &str, host: &str) -> bool {
    match pattern.strip_prefix("*.") {
        Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        None => pattern.eq_ignore_ascii_case(host),
    }
}

/// Returns an empty string for a time that is out of range.
fn format_time(seconds: i64) -> String {
    Timestamp::from_second(seconds).map(|time| time.to_string()).unwrap_or_default()
}
