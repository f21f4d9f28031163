//! Parses URL query parameters.

use std::borrow::Cow;
use std::num::{IntErrorKind, ParseIntError};
use std::time::Duration;

use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_values::{duration, url};
use kube_store::Revision;

/// The percent-decoded query parameters of a URL.
#[derive(Debug, Default)]
pub struct QueryParams<'q>(Vec<(Cow<'q, str>, String)>);

impl<'q> QueryParams<'q> {
    /// Parses a query string without its `?`. A parameter with an invalid escape is skipped.
    pub fn parse(query: &'q str) -> Self {
        let mut parameters = Vec::new();
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            if let Some(name) = url::query_unescape(name)
                && let Some(value) = url::query_unescape(value)
            {
                parameters.push((Cow::Owned(name), value));
            }
        }
        Self(parameters)
    }

    /// Returns the first value of a parameter.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Returns all values of a parameter, in order.
    pub fn all<'s>(&'s self, name: &'s str) -> impl Iterator<Item = &'s str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Returns the first value of a parameter, or an empty string if it is absent.
    pub fn text(&self, name: &str) -> &str {
        self.get(name).unwrap_or_default()
    }

    /// Returns the first value of a parameter, unless it is empty.
    pub(super) fn non_empty(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    /// Reads a boolean parameter as upstream does: true if present, unless it is `false` or `0`.
    pub fn flag(&self, name: &str) -> bool {
        self.optional_flag(name).unwrap_or(false)
    }

    /// Like [`Self::flag`], but returns `None` if the parameter is absent.
    pub(super) fn optional_flag(&self, name: &str) -> Option<bool> {
        let value = self.get(name)?;
        Some(value != "0" && !value.eq_ignore_ascii_case("false"))
    }

    /// Parses the `timeout` parameter, if the client set a positive one.
    pub fn timeout(&self) -> Result<Option<Duration>> {
        let text = self.text("timeout");
        if matches!(text, "" | "0") {
            return Ok(None);
        }

        match duration::parse(text) {
            Ok(timeout) if timeout.is_positive() => Ok(Some(timeout.unsigned_abs())),
            Ok(_) => Ok(None),
            Err(_) => Err(Error::bad_request(format!(
                "invalid timeout specified in the request URL - time: invalid duration {text:?}"
            ))),
        }
    }

    /// Parses the `resourceVersion` parameter, if the client set one.
    pub fn revision(&self) -> Result<Option<Revision>> {
        let Some(text) = self.non_empty("resourceVersion") else { return Ok(None) };
        let Ok(number) = text.parse::<u64>() else {
            return Err(Error::bad_request(format!(
                "invalid resource version: resourceVersion: Invalid value: {text:?}: \
                 strconv.ParseUint: parsing {text:?}: invalid syntax"
            )));
        };

        // A resource version is unsigned, so it can be well-formed and still exceed every revision.
        let revision = Revision::try_from(number).map_err(|_| Error::too_large_version(Revision::MAX, 0))?;
        Ok(Some(revision))
    }

    /// Parses an integer parameter, if the client set it. The error has the wording of Go's `strconv`.
    pub fn number(&self, name: &str) -> Result<Option<i64>> {
        let Some(text) = self.non_empty(name) else { return Ok(None) };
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
    if errors.is_empty() { Ok(()) } else { Err(invalid_options(kind, errors)) }
}

pub(super) fn invalid_options(kind: &str, errors: Vec<FieldError>) -> Error {
    Error::Invalid { kind: kind.to_owned(), group: "meta.k8s.io".to_owned(), name: String::new(), errors }
}
