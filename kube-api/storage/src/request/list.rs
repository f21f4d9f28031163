//! Options of requests for collections.

use std::time::Duration;

use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::selector::{FieldSelector, LabelSelector};
use kube_store::Revision;

use super::query::{Query, invalid};

const MATCH: &str = "resourceVersionMatch";

/// Which revision a list has to show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum VersionMatch {
    /// The newest there is.
    Latest,
    /// Whatever is at hand.
    Any,
    /// This one or a newer one.
    NotOlderThan(Revision),
    /// This one.
    Exact(Revision),
}

/// Parameters of list, watch and deletecollection.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct ListOptions {
    #[doc(hidden)]
    pub labels: LabelSelector,
    #[doc(hidden)]
    pub fields: FieldSelector,
    #[doc(hidden)]
    pub version: VersionMatch,
    #[doc(hidden)]
    pub limit: usize,
    #[doc(hidden)]
    pub continue_token: String,
    #[doc(hidden)]
    pub timeout: Option<Duration>,
    #[doc(hidden)]
    pub bookmarks: bool,
    #[doc(hidden)]
    pub send_initial: Option<bool>,
}

impl ListOptions {
    #[doc(hidden)]
    pub fn parse(query: &Query<'_>, watch: bool) -> Result<Self> {
        invalid("ListOptions", complaints(query, watch))?;
        let limit = usize::try_from(query.number("limit")?.unwrap_or(0)).unwrap_or(0);
        let seconds = query.number("timeoutSeconds")?.and_then(|s| u64::try_from(s).ok()).filter(|s| *s > 0);
        Ok(Self {
            labels: labels(query.text("labelSelector"))?,
            fields: FieldSelector::parse(query.text("fieldSelector")).map_err(Error::bad_request)?,
            version: version(query, !watch && limit > 0)?,
            limit,
            continue_token: query.text("continue").to_owned(),
            timeout: seconds.map(|s| Duration::from_secs(s.min(86_400))),
            bookmarks: query.flag("allowWatchBookmarks"),
            send_initial: query.get("sendInitialEvents").map(|_| query.flag("sendInitialEvents")),
        })
    }
}

fn labels(text: &str) -> Result<LabelSelector> {
    const UNABLE: &str = "unable to parse requirement: ";
    LabelSelector::parse(text)
        .map_err(|error| Error::BadRequest([UNABLE, error.to_string().trim_start_matches(UNABLE)].concat()))
}

fn complaints(query: &Query<'_>, watch: bool) -> Vec<FieldError> {
    let [rule, version, token] = [MATCH, "resourceVersion", "continue"].map(|name| query.text(name));
    let (has_rule, initial) = (!rule.is_empty(), query.get("sendInitialEvents").is_some());
    #[rustfmt::skip]
    let faults = [
        (watch && initial && rule != "NotOlderThan", MATCH, "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan"),
        (watch && has_rule && !initial, MATCH, "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided"),
        (!watch && has_rule && version.is_empty(), MATCH, "resourceVersionMatch is forbidden unless resourceVersion is provided"),
        (has_rule && !token.is_empty(), MATCH, "resourceVersionMatch is forbidden when continue is provided"),
        (!watch && (rule, version) == ("Exact", "0"), MATCH, "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\""),
        (!watch && initial, "sendInitialEvents", "sendInitialEvents is forbidden for list"),
    ];
    let rules: &[&str] = if watch { &["NotOlderThan"] } else { &["Exact", "NotOlderThan", ""] };
    let unknown = (has_rule && !rules.contains(&rule)).then(|| FieldError::not_supported(MATCH, rule, rules));
    let found = faults.into_iter().filter(|(holds, ..)| *holds);
    found.map(|(_, path, detail)| FieldError::forbidden(path, detail)).chain(unknown).collect()
}

fn version(query: &Query<'_>, is_page: bool) -> Result<VersionMatch> {
    match (query.revision()?, query.text(MATCH)) {
        (None, _) => Ok(VersionMatch::Latest),
        (Some(0), _) => Ok(VersionMatch::Any),
        _ if !query.text("continue").is_empty() => {
            Err(Error::bad_request("specifying resource version is not allowed when using continue"))
        }
        (Some(revision), rule) if rule == "Exact" || (rule.is_empty() && is_page) => {
            Ok(VersionMatch::Exact(revision))
        }
        (Some(revision), _) => Ok(VersionMatch::NotOlderThan(revision)),
    }
}
