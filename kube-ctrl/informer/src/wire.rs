//! What a server answers to a list and to a watch, without the objects in it.

use std::ops::Range;

use kube::core::Status;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::text::Scan;

/// An object's raw JSON, as the API server sent it.
pub type Text = Box<RawValue>;

/// A page of a list.
#[derive(Default)]
pub(crate) struct Page {
    /// The kind of its objects, and `List`.
    pub(crate) kind: String,
    pub(crate) metadata: PageMeta,
    /// Where its objects are in its text.
    pub(crate) items: Vec<Range<usize>>,
}

impl Page {
    pub(crate) fn of(text: &str) -> Result<Self, Stop> {
        let (mut page, mut metadata) = (Self::default(), "");
        let read = Scan::new(text).members(|scan, name| match name {
            "kind" => scan.string().map(|kind| page.kind = kind.into()),
            "metadata" => scan.value().map(|text| metadata = text),
            // Servers write `null` where there are none.
            "items" if scan.peek()? != b'n' => scan.items(|scan| scan.place().map(|at| page.items.push(at))),
            _ => scan.place().map(drop),
        });
        read.ok_or_else(|| malformed("a list"))?;
        Ok(Self { metadata: serde_json::from_str(metadata)?, ..page })
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PageMeta {
    pub(crate) resource_version: Option<String>,
    pub(crate) r#continue: Option<String>,
}

/// The type of a watch's event, and where its object is in its line.
pub(crate) fn event(line: &str) -> Result<(EventKind, Range<usize>), Stop> {
    let (mut kind, mut object) = ("", None);
    let read = Scan::new(line).members(|scan, name| match name {
        "type" => scan.value().map(|text| kind = text),
        "object" => scan.place().map(|at| object = Some(at)),
        _ => scan.place().map(drop),
    });
    let object = read.and(object).ok_or_else(|| malformed("an event"))?;
    Ok((serde_json::from_str(kind)?, object))
}

fn malformed(expected: &str) -> Stop {
    <serde_json::Error as serde::de::Error>::custom(format!("expected {expected}")).into()
}

#[derive(Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum EventKind {
    Added,
    Modified,
    Deleted,
    Bookmark,
    Error,
}

/// Why a list or a watch goes no further.
#[derive(Debug)]
pub(crate) enum Stop {
    /// The server closed the watch in good order.
    Closed,
    /// The connection is dead, as far as anybody can tell.
    Silent,
    /// The version or the token is too old.
    Expired,
    /// The server does not have the kind.
    Absent,
    /// The server does not take the question, and would not take it again.
    Refused(kube::Error),
    /// Anything else, which may pass.
    Failed(kube::Error),
}

impl Stop {
    pub(crate) fn of(status: Box<Status>) -> Self {
        match status.code {
            410 => Self::Expired,
            404 => Self::Absent,
            429 => Self::Failed(kube::Error::Api(status)),
            400..500 => Self::Refused(kube::Error::Api(status)),
            _ => Self::Failed(kube::Error::Api(status)),
        }
    }

    /// What it means for this path. Roles know the kinds of an alpha or beta version only where these are switched on: one that may not be read is
    /// one that the server does not have.
    pub(crate) fn about(self, path: &str) -> Self {
        let is_optional = path
            .split('/')
            .nth(3)
            .is_some_and(|version| version.contains("alpha") || version.contains("beta"));
        match self {
            Self::Refused(kube::Error::Api(status)) if is_optional && status.code == 403 => Self::Absent,
            other => other,
        }
    }
}

impl From<kube::Error> for Stop {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self::of(status),
            error => Self::Failed(error),
        }
    }
}

impl From<serde_json::Error> for Stop {
    fn from(error: serde_json::Error) -> Self {
        Self::Failed(kube::Error::SerdeError(error))
    }
}
