//! Parses the options of list, watch and deletecollection requests.

use std::time::Duration;

use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_values::selector::{FieldSelector, LabelSelector};
use kube_store::Revision;

use super::query::{QueryParams, ensure_valid_options};

const VERSION_MATCH_PARAM: &str = "resourceVersionMatch";
/// The cap on `timeoutSeconds`: one day.
const MAX_TIMEOUT_SECONDS: u64 = 86_400;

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
    /// The `labelSelector` parameter.
    pub labels: LabelSelector,
    /// The `fieldSelector` parameter.
    pub fields: FieldSelector,
    /// The revisions that the request may be served from.
    pub version: ResourceVersionMatch,
    /// The maximum number of objects in a page, or 0 for no limit.
    pub limit: usize,
    /// The `continue` token of the previous page, or an empty string for the first page.
    pub continue_token: String,
    /// The `timeoutSeconds` parameter, if it is positive.
    pub timeout: Option<Duration>,
    /// The `allowWatchBookmarks` parameter.
    pub bookmarks: bool,
    /// The `sendInitialEvents` parameter, if the client set it.
    pub send_initial: Option<bool>,
}

impl ListOptions {
    /// Parses and validates the options of a watch if `watch` is set, and otherwise those of a list.
    pub fn parse(query: &QueryParams<'_>, watch: bool) -> Result<Self> {
        ensure_valid_options("ListOptions", validate_list_options(query, watch))?;

        // A negative limit or timeout counts as unset.
        let limit = usize::try_from(query.number("limit")?.unwrap_or(0)).unwrap_or(0);
        let timeout = match query.number("timeoutSeconds")? {
            Some(seconds @ 1..) => Some(Duration::from_secs(seconds.unsigned_abs().min(MAX_TIMEOUT_SECONDS))),
            _ => None,
        };

        Ok(Self {
            labels: LabelSelector::parse(query.text("labelSelector")).map_err(Error::bad_request)?,
            fields: FieldSelector::parse(query.text("fieldSelector")).map_err(Error::bad_request)?,
            version: parse_version_match(query, watch, limit)?,
            limit,
            continue_token: query.text("continue").to_owned(),
            timeout,
            bookmarks: query.flag("allowWatchBookmarks"),
            send_initial: query.optional_flag("sendInitialEvents"),
        })
    }
}

/// Returns an error for each combination of parameters that is not allowed.
fn validate_list_options(query: &QueryParams<'_>, watch: bool) -> Vec<FieldError> {
    let version = query.text("resourceVersion");
    let version_match = query.text(VERSION_MATCH_PARAM);
    let has_match = !version_match.is_empty();
    let has_continue = !query.text("continue").is_empty();
    let has_send_initial = query.get("sendInitialEvents").is_some();
    let mut errors = Vec::new();

    if watch && has_send_initial && version_match != "NotOlderThan" {
        let detail = "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan";
        errors.push(FieldError::forbidden(VERSION_MATCH_PARAM, detail));
    }
    if watch && has_match && !has_send_initial {
        let detail = "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided";
        errors.push(FieldError::forbidden(VERSION_MATCH_PARAM, detail));
    }
    if !watch && has_match && version.is_empty() {
        let detail = "resourceVersionMatch is forbidden unless resourceVersion is provided";
        errors.push(FieldError::forbidden(VERSION_MATCH_PARAM, detail));
    }

    // A watch from no particular revision starts with the current objects, as if it had asked for them.
    let is_match_implied = watch && !has_send_initial && matches!(version, "" | "0");
    if (has_match || is_match_implied) && has_continue {
        let detail = "resourceVersionMatch is forbidden when continue is provided";
        errors.push(FieldError::forbidden(VERSION_MATCH_PARAM, detail));
    }

    if !watch && version_match == "Exact" && version == "0" {
        let detail = "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"";
        errors.push(FieldError::forbidden(VERSION_MATCH_PARAM, detail));
    }
    if !watch && has_send_initial {
        errors.push(FieldError::forbidden("sendInitialEvents", "sendInitialEvents is forbidden for list"));
    }

    let supported: &[&str] = if watch { &["NotOlderThan"] } else { &["Exact", "NotOlderThan", ""] };
    if has_match && !supported.contains(&version_match) {
        errors.push(FieldError::not_supported(VERSION_MATCH_PARAM, version_match, supported));
    }
    errors
}

fn parse_version_match(query: &QueryParams<'_>, watch: bool, limit: usize) -> Result<ResourceVersionMatch> {
    let revision = match query.revision()? {
        None => return Ok(ResourceVersionMatch::Latest),
        Some(0) => return Ok(ResourceVersionMatch::Any),
        Some(revision) => revision,
    };
    if watch {
        return Ok(ResourceVersionMatch::NotOlderThan(revision));
    }
    if !query.text("continue").is_empty() {
        return Err(Error::bad_request("specifying resource version is not allowed when using continue"));
    }

    match query.text(VERSION_MATCH_PARAM) {
        "Exact" => Ok(ResourceVersionMatch::Exact(revision)),
        // Kubernetes defines a paginated list without `resourceVersionMatch` as exact.
        "" if limit > 0 => Ok(ResourceVersionMatch::Exact(revision)),
        _ => Ok(ResourceVersionMatch::NotOlderThan(revision)),
    }
}
