//! Parses the envelopes of list and watch responses, leaving the objects undecoded.

use std::ops::Range;
use std::time::Duration;

use kube::core::Status;
use serde::Deserialize;

use crate::text::JsonScanner;

/// The client-side timeout for a response or a watch event. It is longer than any watch lasts, so reaching it
/// means that the connection is dead.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// One page of a list response.
#[derive(Default)]
pub(crate) struct ListPage {
    /// The list's kind, such as `PodList`.
    pub(crate) kind: String,
    pub(crate) metadata: ListPageMeta,
    /// The byte ranges of the items in the response body.
    pub(crate) items: Vec<Range<usize>>,
}

impl ListPage {
    pub(crate) fn parse(text: &str) -> Result<Self, ListWatchStopReason> {
        let mut page = Self::default();
        let mut metadata = "";
        let read = JsonScanner::new(text).members(|scan, name| {
            match name {
                "kind" => page.kind = scan.string()?.into(),
                "metadata" => metadata = scan.value()?,
                // API servers may write `null` for an empty list.
                "items" if scan.peek()? != b'n' => scan.items(|scan| {
                    page.items.push(scan.skip_value()?);
                    Some(())
                })?,
                _ => {
                    scan.skip_value()?;
                }
            }
            Some(())
        });
        read.ok_or_else(|| malformed("a list"))?;
        Ok(Self { metadata: serde_json::from_str(metadata)?, ..page })
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListPageMeta {
    pub(crate) resource_version: Option<String>,
    pub(crate) r#continue: Option<String>,
}

/// Parses a watch line into the event type and the byte range of its object.
pub(crate) fn parse_watch_event(line: &str) -> Result<(WatchEventType, Range<usize>), ListWatchStopReason> {
    let mut kind = "";
    let mut object = None;
    let read = JsonScanner::new(line).members(|scan, name| {
        match name {
            "type" => kind = scan.value()?,
            "object" => object = Some(scan.skip_value()?),
            _ => {
                scan.skip_value()?;
            }
        }
        Some(())
    });

    let (Some(()), Some(object)) = (read, object) else { return Err(malformed("an event")) };
    Ok((serde_json::from_str(kind)?, object))
}

fn malformed(expected: &str) -> ListWatchStopReason {
    <serde_json::Error as serde::de::Error>::custom(format!("expected {expected}")).into()
}

#[derive(Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum WatchEventType {
    Added,
    Modified,
    Deleted,
    Bookmark,
    Error,
}

/// The reason why a list or watch ended.
#[derive(Debug)]
pub(crate) enum ListWatchStopReason {
    /// The API server closed the watch cleanly.
    Closed,
    /// The request timed out, so the connection is presumed dead.
    TimedOut,
    /// The resourceVersion or the continue token has expired (410).
    Expired,
    /// The API server does not serve the kind.
    Absent,
    /// The API server rejected the request with a client error, and would reject a retry too.
    Rejected(kube::Error),
    /// The list or watch failed with any other error, which may be transient.
    Failed(kube::Error),
}

impl ListWatchStopReason {
    pub(crate) fn from_status(status: Box<Status>) -> Self {
        match status.code {
            410 => Self::Expired,
            404 => Self::Absent,
            429 => Self::Failed(kube::Error::Api(status)),
            400..500 => Self::Rejected(kube::Error::Api(status)),
            _ => Self::Failed(kube::Error::Api(status)),
        }
    }

    /// Treats a 403 for an alpha or beta `path` as an unserved kind, since RBAC roles cover such kinds only
    /// where they are enabled.
    pub(crate) fn for_path(self, path: &str) -> Self {
        // The path is `/apis/GROUP/VERSION/…`.
        let version = path.split('/').nth(3).unwrap_or_default();
        let is_optional = version.contains("alpha") || version.contains("beta");
        match self {
            Self::Rejected(kube::Error::Api(status)) if is_optional && status.code == 403 => Self::Absent,
            other => other,
        }
    }
}

impl From<kube::Error> for ListWatchStopReason {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self::from_status(status),
            error => Self::Failed(error),
        }
    }
}

impl From<serde_json::Error> for ListWatchStopReason {
    fn from(error: serde_json::Error) -> Self {
        Self::Failed(kube::Error::SerdeError(error))
    }
}
