//! The parameters of a request for a container's log.

use jiff::{SignedDuration, Timestamp};

use crate::{Error, Result};

/// Options for reading a container log, like `PodLogOptions` in the Kubernetes API.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Query {
    /// Keep streaming new lines as they are written.
    pub(crate) follow: bool,
    /// Read the log of the container's previous instance.
    pub(crate) previous: bool,
    /// Return only lines written at or after this time.
    pub(crate) since: Option<Timestamp>,
    /// Return only this many lines from the end of the log. Applied before `since`.
    pub(crate) tail_lines: Option<u64>,
    /// Return at most this many bytes. Must be at least 1.
    pub(crate) limit_bytes: Option<u64>,
    /// Prefix each line with its timestamp.
    pub(crate) timestamps: bool,
}

impl Query {
    /// Parses URL query parameters. `sinceSeconds` is relative to `now`.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] with the name of the invalid parameter.
    pub(crate) fn from_parameters(parameters: &[(String, String)], now: Timestamp) -> Result<Self> {
        let mut query = Self::default();
        for (name, value) in parameters {
            let invalid = || Error::Invalid(format!("invalid value {value:?} for parameter {name}"));
            match name.as_str() {
                "follow" => query.follow = parse_bool(value).ok_or_else(invalid)?,
                "previous" => query.previous = parse_bool(value).ok_or_else(invalid)?,
                "timestamps" => query.timestamps = parse_bool(value).ok_or_else(invalid)?,
                "tailLines" => query.tail_lines = Some(value.parse().map_err(|_| invalid())?),
                "limitBytes" => {
                    query.limit_bytes = Some(value.parse().ok().filter(|n| *n > 0).ok_or_else(invalid)?)
                }
                "sinceTime" => query.since = Some(value.parse().map_err(|_| invalid())?),
                "sinceSeconds" => {
                    let seconds = value.parse().ok().filter(|seconds| *seconds > 0).ok_or_else(invalid)?;
                    query.since = now.checked_sub(SignedDuration::from_secs(seconds)).ok();
                }
                _ => {}
            }
        }
        Ok(query)
    }
}

fn parse_bool(value: &str) -> Option<bool> {
    match value {
        "" | "1" | "true" => Some(true),
        "0" | "false" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(parameters: &[(&str, &str)]) -> Result<Query> {
        let owned: Vec<_> = parameters.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        Query::from_parameters(&owned, "2026-01-01T00:01:00Z".parse().unwrap())
    }

    #[test]
    fn log_query_parses_url_parameters() {
        let query =
            parse(&[("follow", "true"), ("sinceSeconds", "60"), ("tailLines", "0"), ("other", "x")]).unwrap();
        let since = "2026-01-01T00:00:00Z".parse().ok();
        assert_eq!(query, Query { follow: true, since, tail_lines: Some(0), ..Query::default() });
    }

    #[test]
    fn log_query_error_names_invalid_parameter() {
        for (name, value) in [
            ("follow", "maybe"),
            ("tailLines", "-1"),
            ("limitBytes", "0"),
            ("sinceTime", "now"),
            ("sinceSeconds", "-5"),
        ] {
            let error = parse(&[(name, value)]).unwrap_err().to_string();
            assert_eq!(error, format!("invalid value {value:?} for parameter {name}"));
        }
    }
}
