//! Parses the options of list, watch and deletecollection requests.
#![expect(missing_docs, reason = "internal")]

use std::time::Duration;

use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_values::selector::{FieldSelector, LabelSelector};
use kube_store::Revision;

use super::query::{QueryParams, ensure_valid_options};

const VERSION_MATCH_PARAM: &str = "resourceVersionMatch";

/// The consistency that a list requires, from `resourceVersion` and `resourceVersionMatch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResourceVersionMatch {
    /// The most recent revision (a consistent read).
    Latest,
    /// Any revision, possibly stale (`resourceVersion=0`).
    Any,
    /// This revision or a newer one.
    NotOlderThan(Revision),
    /// Exactly this revision.
    Exact(Revision),
}

/// The query parameters of a list, watch or deletecollection request.
#[derive(Debug, Clone)]
pub struct ListOptions {
    pub labels: LabelSelector,
    pub fields: FieldSelector,
    pub version: ResourceVersionMatch,
    pub limit: usize,
    pub continue_token: String,
    pub timeout: Option<Duration>,
    pub bookmarks: bool,
    pub send_initial: Option<bool>,
}

impl ListOptions {
    pub fn parse(query: &QueryParams<'_>, watch: bool) -> Result<Self> {
        ensure_valid_options("ListOptions", validate_list_options(query, watch))?;
        let limit = usize::try_from(query.number("limit")?.unwrap_or(0)).unwrap_or(0);
        let seconds = query.number("timeoutSeconds")?.and_then(|s| u64::try_from(s).ok()).filter(|s| *s > 0);
        Ok(Self {
            labels: LabelSelector::parse(query.text("labelSelector")).map_err(Error::bad_request)?,
            fields: FieldSelector::parse(query.text("fieldSelector")).map_err(Error::bad_request)?,
            version: parse_version_match(query, watch, limit)?,
            limit,
            continue_token: query.text("continue").to_owned(),
            timeout: seconds.map(|s| Duration::from_secs(s.min(86_400))),
            bookmarks: query.flag("allowWatchBookmarks"),
            send_initial: query.get("sendInitialEvents").map(|_| query.flag("sendInitialEvents")),
        })
    }
}

fn validate_list_options(query: &QueryParams<'_>, watch: bool) -> Vec<FieldError> {
    let [rule, version, token] =
        [VERSION_MATCH_PARAM, "resourceVersion", "continue"].map(|name| query.text(name));
    let has_rule = !rule.is_empty();
    let initial = query.get("sendInitialEvents").is_some();
    let is_rule_implied = watch && !initial && matches!(version, "" | "0");

    #[rustfmt::skip]
    let checks = [
        (watch && initial && rule != "NotOlderThan", VERSION_MATCH_PARAM, "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan"),
        (watch && has_rule && !initial, VERSION_MATCH_PARAM, "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided"),
        (!watch && has_rule && version.is_empty(), VERSION_MATCH_PARAM, "resourceVersionMatch is forbidden unless resourceVersion is provided"),
        ((has_rule || is_rule_implied) && !token.is_empty(), VERSION_MATCH_PARAM, "resourceVersionMatch is forbidden when continue is provided"),
        (!watch && (rule, version) == ("Exact", "0"), VERSION_MATCH_PARAM, "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\""),
        (!watch && initial, "sendInitialEvents", "sendInitialEvents is forbidden for list"),
    ];
    let rules: &[&str] = if watch { &["NotOlderThan"] } else { &["Exact", "NotOlderThan", ""] };
    let unknown = (has_rule && !rules.contains(&rule))
        .then(|| FieldError::not_supported(VERSION_MATCH_PARAM, rule, rules));
    let found = checks.into_iter().filter(|(holds, ..)| *holds);
    found.map(|(_, path, detail)| FieldError::forbidden(path, detail)).chain(unknown).collect()
}

fn parse_version_match(query: &QueryParams<'_>, watch: bool, limit: usize) -> Result<ResourceVersionMatch> {
    match (query.revision()?, query.text(VERSION_MATCH_PARAM)) {
        (None, _) => Ok(ResourceVersionMatch::Latest),
        (Some(0), _) => Ok(ResourceVersionMatch::Any),
        (Some(revision), _) if watch => Ok(ResourceVersionMatch::NotOlderThan(revision)),
        _ if !query.text("continue").is_empty() => {
            Err(Error::bad_request("specifying resource version is not allowed when using continue"))
        }
        (Some(revision), rule) if rule == "Exact" || (rule.is_empty() && limit > 0) => {
            Ok(ResourceVersionMatch::Exact(revision))
        }
        (Some(revision), _) => Ok(ResourceVersionMatch::NotOlderThan(revision)),
    }
}
