//! Parses URL query parameters.
#![expect(missing_docs, reason = "internal")]

use std::borrow::Cow;
use std::num::{IntErrorKind, ParseIntError};
use std::time::Duration;

use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_values::url;
use kube_store::Revision;

/// The percent-decoded query parameters of a URL.
#[derive(Debug, Default)]
pub struct QueryParams<'q>(Vec<(Cow<'q, str>, String)>);

impl<'q> QueryParams<'q> {
    pub fn parse(query: &'q str) -> Self {
        let pair = |part: &'q str| {
            let (key, value) = part.split_once('=').unwrap_or((part, ""));
            Some((Cow::Owned(url::query_unescape(key)?), url::query_unescape(value)?))
        };
        Self(query.split('&').filter(|p| !p.is_empty()).filter_map(pair).collect())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub fn all<'s>(&'s self, name: &'s str) -> impl Iterator<Item = &'s str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub fn text(&self, name: &str) -> &str {
        self.get(name).unwrap_or_default()
    }

    /// Reads a boolean parameter as upstream does: true if present, unless it is `false` or `0`.
    pub fn flag(&self, name: &str) -> bool {
        self.get(name).is_some_and(|v| !matches!(v.to_ascii_lowercase().as_str(), "false" | "0"))
    }

    /// Parses the `timeout` parameter, if the client set one.
    pub fn timeout(&self) -> Result<Option<Duration>> {
        let Some(text) = self.get("timeout").filter(|text| !matches!(*text, "" | "0")) else {
            return Ok(None);
        };
        let to_error = |_| {
            Error::bad_request(format!(
                "invalid timeout specified in the request URL - time: invalid duration {text:?}"
            ))
        };
        let timeout = kube_api_values::duration::parse(text).map_err(to_error)?;
        Ok(timeout.is_positive().then(|| timeout.unsigned_abs()))
    }

    /// Parses the `resourceVersion` parameter, if the client set one.
    pub fn revision(&self) -> Result<Option<Revision>> {
        let Some(text) = self.get("resourceVersion").filter(|text| !text.is_empty()) else { return Ok(None) };
        let number: u64 = text.parse().map_err(|_| Error::bad_request(format!(
            "invalid resource version: resourceVersion: Invalid value: {text:?}: strconv.ParseUint: parsing {text:?}: invalid syntax"
        )))?;
        number.try_into().map(Some).map_err(|_| Error::too_large_version(Revision::MAX, 0))
    }

    pub fn number(&self, name: &str) -> Result<Option<i64>> {
        let Some(text) = self.get(name).filter(|t| !t.is_empty()) else { return Ok(None) };
        text.parse().map(Some).map_err(|error: ParseIntError| {
            let cause = match error.kind() {
                IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "value out of range",
                _ => "invalid syntax",
            };
            Error::bad_request(format!("strconv.ParseInt: parsing {text:?}: {cause}"))
        })
    }
}

/// Returns an `Invalid` error for options of the given kind, unless `errors` is empty.
pub(super) fn ensure_valid_options(kind: &str, errors: Vec<FieldError>) -> Result<()> {
    if errors.is_empty() {
        return Ok(());
    }
    Err(Error::Invalid {
        kind: kind.to_owned(),
        group: "meta.k8s.io".to_owned(),
        name: String::new(),
        errors,
    })
}
