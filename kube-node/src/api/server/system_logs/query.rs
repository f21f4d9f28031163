//! Parses and validates a node log query.

use std::str::FromStr;

use jiff::Timestamp;
use kube_api_values::regexp::Regex;

use crate::{Error, Result};

const MAX_SERVICES: usize = 4;
const MAX_SERVICE_BYTES: usize = 256;
const MAX_TAIL_LINES: i64 = 100_000;

/// The parameters of a request for `/logs/`.
#[derive(Debug)]
pub(super) struct LogQuery {
    files: Vec<String>,
    services: Vec<String>,
    filter: JournalFilter,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct JournalFilter {
    since: Option<Timestamp>,
    until: Option<Timestamp>,
    tail_lines: Option<i64>,
    /// The boot, counted backwards from the current one, which is 0.
    boot: Option<i64>,
    pattern: Option<String>,
}

/// The logs that a valid query selects.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LogSource<'a> {
    /// The query is empty.
    RequestPath,
    File(&'a str),
    Services(&'a [String]),
}

/// Why a well-formed query is rejected. The message is the body of the 406 response.
#[derive(Debug, thiserror::Error)]
pub(super) enum LogQueryError {
    #[error("query: Invalid value: cannot be empty with options")]
    FilterWithoutService,
    #[error("query: Invalid value: cannot specify file with options")]
    FileWithFilter,
    #[error("query: Invalid value: cannot specify more than one file")]
    TooManyFiles,
    #[error("query: Too many: {0}: must have at most {MAX_SERVICES} items")]
    TooManyServices(usize),
    #[error("query: Invalid value: input is too long or contains unsupported characters")]
    ServiceName,
    #[error("query: Invalid value: cannot specify a file and service")]
    FileAndService,
    #[error("untilTime: Invalid value: must be after `sinceTime`")]
    TimeRange,
    #[error("boot: Invalid value: {0}: must be less than 1")]
    Boot(i64),
    #[error("tailLines: Invalid value: {0}: must be between 0 and {MAX_TAIL_LINES}, inclusive")]
    TailLines(i64),
    #[error("pattern: Invalid value: {pattern:?}: {source}")]
    Pattern { pattern: String, source: kube_api_values::regexp::Error },
}

impl LogQuery {
    /// Fails with `Invalid` if a parameter is malformed.
    pub(super) fn parse(parameters: &[(String, String)]) -> Result<Self> {
        let queries = parameters.iter().filter(|(name, _)| name == "query").map(|(_, value)| value);
        let (files, services): (Vec<String>, Vec<String>) = queries
            .clone()
            .filter(|query| !query.trim().is_empty())
            .cloned()
            .partition(|query| query.contains(['/', '\\']));
        if queries.count() > 0 && files.is_empty() && services.is_empty() {
            return Err(Error::Invalid("query: Invalid value: query cannot be empty".to_owned()));
        }
        let filter = JournalFilter {
            since: parameter(parameters, "sinceTime", "invalid time format")?,
            until: parameter(parameters, "untilTime", "invalid time format")?,
            tail_lines: parameter(parameters, "tailLines", "must be an integer")?,
            boot: parameter(parameters, "boot", "must be an integer")?,
            pattern: parameter(parameters, "pattern", "must be a string")?,
        };
        Ok(Self { files, services, filter })
    }

    /// Validates the query, and returns the logs that it selects.
    pub(super) fn source(&self) -> Result<LogSource<'_>, LogQueryError> {
        self.filter.validate()?;
        match (&self.files[..], &self.services[..]) {
            ([], []) if self.has_filter() => Err(LogQueryError::FilterWithoutService),
            ([], []) => Ok(LogSource::RequestPath),
            ([_], []) if self.has_filter() => Err(LogQueryError::FileWithFilter),
            ([file], []) => Ok(LogSource::File(file)),
            (_, []) => Err(LogQueryError::TooManyFiles),
            ([], services) if services.len() > MAX_SERVICES => {
                Err(LogQueryError::TooManyServices(services.len()))
            }
            ([], services) if services.iter().all(|name| is_service_name(name)) => {
                Ok(LogSource::Services(services))
            }
            ([], _) => Err(LogQueryError::ServiceName),
            _ => Err(LogQueryError::FileAndService),
        }
    }

    pub(super) fn has_filter(&self) -> bool {
        self.filter != JournalFilter::default()
    }

    /// Returns the arguments of `journalctl` for the query's filter. Each value is part of its flag's argument,
    /// so that none can be taken for another flag.
    pub(super) fn journal_arguments(&self) -> Vec<String> {
        let JournalFilter { since, until, tail_lines, boot, pattern } = &self.filter;
        let arguments = [
            since.map(|at| format!("--since=@{}", at.as_second())),
            until.map(|at| format!("--until=@{}", at.as_second())),
            tail_lines.map(|lines| format!("--lines={lines}")),
            boot.map(|boot| format!("--boot={boot}")),
            pattern.as_ref().map(|pattern| format!("--grep={pattern}")),
        ];
        arguments.into_iter().flatten().collect()
    }
}

impl JournalFilter {
    fn validate(&self) -> Result<(), LogQueryError> {
        if let (Some(since), Some(until)) = (self.since, self.until)
            && since > until
        {
            return Err(LogQueryError::TimeRange);
        }
        if let Some(boot) = self.boot
            && boot > 0
        {
            return Err(LogQueryError::Boot(boot));
        }
        if let Some(lines) = self.tail_lines
            && !(0..=MAX_TAIL_LINES).contains(&lines)
        {
            return Err(LogQueryError::TailLines(lines));
        }
        if let Some(pattern) = &self.pattern
            && let Err(source) = Regex::new(pattern)
        {
            return Err(LogQueryError::Pattern { pattern: pattern.clone(), source });
        }
        Ok(())
    }
}

fn parameter<T: FromStr>(parameters: &[(String, String)], name: &str, detail: &str) -> Result<Option<T>> {
    let found = parameters.iter().find(|(candidate, value)| candidate == name && !value.is_empty());
    let Some((_, value)) = found else { return Ok(None) };
    value.parse().map(Some).map_err(|_| Error::Invalid(format!("{name}: Invalid value: {value:?}: {detail}")))
}

fn is_service_name(name: &str) -> bool {
    name.len() <= MAX_SERVICE_BYTES && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:@".contains(c))
}

#[cfg(test)]
impl LogQuery {
    pub(super) fn from_text(query: &str) -> Result<Self> {
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        Self::parse(&pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect::<Vec<_>>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_query_is_parsed_and_validated() {
        for (query, expected) in [
            ("", "RequestPath"),
            ("query=/a.log", "File(\"/a.log\")"),
            ("query=a&query=b@1&boot=-1", "Services([\"a\", \"b@1\"])"),
            ("query=", "400"),
            ("query=a&sinceTime=yesterday", "400"),
            ("query=a&tailLines=x", "400"),
            ("boot=0", "406"),
            ("query=/a&tailLines=1", "406"),
            ("query=/a&query=/b", "406"),
            ("query=/a&query=b", "406"),
            ("query=a&query=b&query=c&query=d&query=e", "406"),
            ("query=a*", "406"),
            ("query=a&boot=1", "406"),
            ("query=a&tailLines=100001", "406"),
            ("query=a&pattern=(", "406"),
            ("query=a&sinceTime=2026-01-02T00:00:00Z&untilTime=2026-01-01T00:00:00Z", "406"),
        ] {
            let source =
                |query: LogQuery| query.source().map_or("406".to_owned(), |source| format!("{source:?}"));
            assert_eq!(LogQuery::from_text(query).map_or("400".to_owned(), source), expected, "{query}");
        }
    }

    #[test]
    fn log_query_filter_becomes_journalctl_arguments() {
        let query = "query=a&sinceTime=1970-01-01T01:00:05+01:00&tailLines=3&boot=-1&pattern=--all";
        let arguments = LogQuery::from_text(query).unwrap().journal_arguments();
        assert_eq!(arguments, ["--since=@5", "--lines=3", "--boot=-1", "--grep=--all"]);
    }
}
