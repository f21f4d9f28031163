//! The list-and-watch state machine: lists a source in pages, watches it, and relists when the
//! resourceVersion has expired.
//!
//! This code is not generic over the kind, so it is compiled once instead of once per object type.

use std::ops::Range;

use futures::TryStreamExt;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::backoff::WatchBackoff;
use crate::list_body::ListChunk;
use crate::source::WatchLines;
use crate::warnings::WarningLog;
use crate::wire::{self, IDLE_TIMEOUT, ListPage, ListWatchStopReason, WatchEventType};
use crate::{ObjectIdentity, Source, UndecodableObject};

/// An undecoded list or watch event. Objects are byte ranges into [`Reflector::text`], valid until the next
/// event is requested.
pub(crate) enum RawEvent {
    ListStarted,
    Applied(Range<usize>),
    Deleted(Range<usize>),
    Listed(String),
    Bookmark(String),
    Absent,
}

/// The state of the list-and-watch loop.
enum ReflectorState {
    /// The reflector must list, either for the first time or because the resourceVersion has expired.
    NeedsList,
    /// Listing. Holds the continue token for the next page, or `None` for the first page.
    Listing(Option<String>),
    /// The last page has arrived. Holds the list's resourceVersion.
    Listed(String),
    /// Watching. Holds the resourceVersion up to which all events have been received.
    Watching(String),
}

impl ReflectorState {
    /// Advances the watch's resourceVersion. Ignored during a list, whose items do not determine where the
    /// watch starts.
    fn advance_version(&mut self, version: &str, backoff: &mut WatchBackoff) {
        if let Self::Watching(at) = self
            && !version.is_empty()
        {
            version.clone_into(at);
            backoff.reset();
        }
    }
}

/// Lists and watches one source and yields undecoded events, like client-go's `Reflector`.
pub(crate) struct Reflector {
    source: Source,
    state: ReflectorState,
    /// The most recent list page or watch line.
    text: String,
    /// The items of the current page that have not been yielded yet.
    page: std::vec::IntoIter<Range<usize>>,
    /// The prefetch of the next page or chunk, which runs while the current one is decoded.
    prefetch: Option<AbortOnDropHandle<Result<ListChunk, ListWatchStopReason>>>,
    /// Whether only a part of the current page has been yielded.
    is_within_page: bool,
    lines: Option<WatchLines>,
    /// Whether to list without pagination, because a paginated list outlived its continue token.
    unpaginated: bool,
    /// Whether the kind has already been reported as not served.
    absent: bool,
    backoff: WatchBackoff,
    warnings: WarningLog,
}

impl Reflector {
    pub(crate) fn new(source: Source) -> Self {
        let backoff = WatchBackoff::new(source.random());
        let warnings = WarningLog::new(source.path());
        Self {
            source,
            state: ReflectorState::NeedsList,
            text: String::new(),
            page: Vec::new().into_iter(),
            prefetch: None,
            is_within_page: false,
            lines: None,
            unpaginated: false,
            absent: false,
            backoff,
            warnings,
        }
    }

    /// Waits for the next list or watch event.
    pub(crate) async fn next(&mut self) -> RawEvent {
        loop {
            if let Some(object) = self.page.next() {
                // Decoding a page takes long, so yield to other tasks.
                tokio::task::coop::consume_budget().await;
                return RawEvent::Applied(object);
            }
            // This frees the list of ranges, which an idle watch would otherwise keep.
            self.page = Default::default();
            let buffer = std::mem::take(&mut self.text);
            match self.advance(buffer).await {
                Ok(Some(event)) => return event,
                Ok(None) => {}
                Err(stop) => {
                    if let Some(event) = self.handle_stop(stop) {
                        return event;
                    }
                }
            }
        }
    }

    /// Advances the state machine after the text in `buffer` has been consumed.
    async fn advance(&mut self, buffer: String) -> Result<Option<RawEvent>, ListWatchStopReason> {
        // Allocating fresh memory costs more than reading a response, so list pages alternate between two
        // buffers. A watch may idle for long and keeps no buffer.
        let spare = match self.state {
            ReflectorState::Listing(Some(_)) => buffer,
            _ => {
                drop(buffer);
                String::new()
            }
        };
        match &mut self.state {
            ReflectorState::NeedsList => {
                self.state = ReflectorState::Listing(None);
                Ok(Some(RawEvent::ListStarted))
            }
            ReflectorState::Listing(token) => {
                let token = token.clone();
                self.fetch_page(token, spare.into_bytes()).await?;
                Ok(None)
            }
            ReflectorState::Listed(version) => {
                let version = std::mem::take(version);
                self.state = ReflectorState::Watching(version.clone());
                self.unpaginated = false;
                Ok(Some(RawEvent::Listed(version)))
            }
            ReflectorState::Watching(version) => {
                let lines = match &mut self.lines {
                    Some(lines) => lines,
                    None => {
                        // Prune the logged decode warnings only when the watch starts, since the last pages
                        // may be decoded after the end of the list has been reported.
                        self.warnings.on_list_complete();
                        self.backoff.start_attempt().await;
                        let lines = self.source.watch(version, &mut self.backoff.random).await?;
                        self.warnings.on_success();
                        self.lines.insert(lines)
                    }
                };
                let line = timeout(IDLE_TIMEOUT, lines.try_next())
                    .await
                    .map_err(|_| ListWatchStopReason::TimedOut)?;
                self.text = line.map_err(kube::Error::ReadEvents)?.ok_or(ListWatchStopReason::Closed)?;
                self.parse_watch_line()
            }
        }
    }

    async fn fetch_page(
        &mut self,
        token: Option<String>,
        mut buffer: Vec<u8>,
    ) -> Result<(), ListWatchStopReason> {
        self.backoff.start_attempt().await;
        let chunk = match &mut self.prefetch {
            Some(prefetch) => {
                // The task stays in place while it is awaited, since a chunk cannot be requested again.
                let chunk = prefetch.await;
                self.prefetch = None;
                // A task that panicked or was cancelled gave no answer, so it is retried like a timeout.
                chunk.map_err(|error| {
                    tracing::debug!(path = self.source.path(), %error, "the prefetch of a list page did not finish");
                    ListWatchStopReason::TimedOut
                })??
            }
            None => {
                Box::pin(self.source.clone().list_page(token.clone(), self.unpaginated, Vec::new())).await?
            }
        };

        let is_first = token.is_none() && !self.is_within_page;
        self.text = match chunk {
            ListChunk::Last(text) => text,
            ListChunk::Partial { text, items, rest } => {
                // The list's kind is read only from the last chunk.
                self.warnings.on_page("", is_first);
                self.text = text;
                self.page = items.into_iter();
                self.is_within_page = true;
                self.prefetch = Some(AbortOnDropHandle::new(tokio::spawn(rest.next_chunk())));
                return Ok(());
            }
        };

        let ListPage { kind, metadata, items } = ListPage::parse(&self.text)?;
        self.warnings.on_page(&kind, is_first);
        self.is_within_page = false;
        self.page = items.into_iter();
        self.absent = false;
        self.state = match metadata.r#continue.filter(|token| !token.is_empty()) {
            Some(token) => {
                buffer.clear();
                // Pages are of similar size, so an eighth more usually saves growing the buffer.
                if buffer.capacity() < self.text.len() {
                    buffer = Vec::with_capacity(self.text.len() + self.text.len() / 8);
                }
                let next = self.source.clone().list_page(Some(token.clone()), self.unpaginated, buffer);
                self.prefetch = Some(AbortOnDropHandle::new(tokio::spawn(next)));
                ReflectorState::Listing(Some(token))
            }
            None => ReflectorState::Listed(metadata.resource_version.unwrap_or_default()),
        };
        Ok(())
    }

    fn parse_watch_line(&mut self) -> Result<Option<RawEvent>, ListWatchStopReason> {
        match wire::parse_watch_event(&self.text)? {
            (WatchEventType::Added | WatchEventType::Modified, at) => Ok(Some(RawEvent::Applied(at))),
            (WatchEventType::Deleted, at) => Ok(Some(RawEvent::Deleted(at))),
            (WatchEventType::Bookmark, at) => {
                let version = self.advance_past(&at).version;
                if version.is_empty() {
                    return Ok(None);
                }
                Ok(Some(RawEvent::Bookmark(version.into())))
            }
            (WatchEventType::Error, at) => {
                Err(ListWatchStopReason::from_status(serde_json::from_str(self.text(&at))?))
            }
        }
    }

    /// Returns the JSON of the most recently yielded object.
    pub(crate) fn text(&self, at: &Range<usize>) -> &str {
        self.text.get(at.clone()).unwrap_or_default()
    }

    /// Takes the current page and the ranges of its remaining items, which are then not yielded as events.
    pub(crate) fn take_page(&mut self) -> (String, std::vec::IntoIter<Range<usize>>) {
        (std::mem::take(&mut self.text), std::mem::take(&mut self.page))
    }

    /// Hands a list page's JSON back to the reflector. [`Reflector::text`] reads from that page until the
    /// next event is requested; its buffer is then reused.
    pub(crate) fn return_page(&mut self, text: String) {
        self.text = text;
    }

    /// Records the resourceVersion from which an interrupted watch resumes.
    pub(crate) fn set_resume_version(&mut self, version: Option<&str>) {
        self.state.advance_version(version.unwrap_or_default(), &mut self.backoff);
    }

    /// Records the resourceVersion of the most recently yielded object as the watch's resume point, and
    /// returns the object's identity.
    pub(crate) fn advance_past(&mut self, at: &Range<usize>) -> ObjectIdentity<'_> {
        let head = ObjectIdentity::of(self.text.get(at.clone()).unwrap_or_default());
        self.state.advance_version(&head.version, &mut self.backoff);
        head
    }

    /// Records a deleted object's resourceVersion as the watch's resume point, and clears its decode warning.
    pub(crate) fn advance_past_deleted(&mut self, at: &Range<usize>) -> ObjectIdentity<'_> {
        if self.warnings.has_logged_objects() {
            self.warnings.forget(&ObjectIdentity::of(self.text(at)).key());
        }
        self.advance_past(at)
    }

    /// Wraps an object that failed to decode, and logs a warning once per resourceVersion.
    pub(crate) fn unreadable(
        &mut self,
        at: &Range<usize>,
        error: &dyn std::error::Error,
    ) -> UndecodableObject {
        let object = UndecodableObject::new(self.text(at));
        self.warnings.warn_undecodable(&object, error);
        object
    }

    /// Decides how to continue after a list or watch has ended or failed.
    fn handle_stop(&mut self, stop: ListWatchStopReason) -> Option<RawEvent> {
        self.lines = None;
        self.backoff.stopped = true;

        // The request for a first page has no resourceVersion or continue token that could be to blame.
        let is_first_page = matches!(self.state, ReflectorState::Listing(None));
        match stop.for_path(self.source.path()) {
            ListWatchStopReason::Closed => {}
            ListWatchStopReason::TimedOut => {
                tracing::debug!(path = self.source.path(), "list or watch timed out")
            }
            ListWatchStopReason::Expired => {
                // A list that was too slow for its continue token would be too slow again.
                self.unpaginated = matches!(self.state, ReflectorState::Listing(Some(_)));
                self.state = ReflectorState::NeedsList;
                self.backoff.on_relist();
            }
            ListWatchStopReason::Absent if is_first_page => {
                if self.absent {
                    return None;
                }
                self.absent = true;
                return Some(RawEvent::Absent);
            }
            // A new list shows whether the kind is still missing.
            ListWatchStopReason::Absent => self.state = ReflectorState::NeedsList,
            ListWatchStopReason::Rejected(error) => {
                self.warnings.warn_failure(&error);
                // The API server may have rejected the resourceVersion or the continue token, so relist.
                if !is_first_page {
                    self.state = ReflectorState::NeedsList;
                }
            }
            ListWatchStopReason::Failed(error) => {
                if matches!(error, kube::Error::Service(_) | kube::Error::HyperError(_)) {
                    self.backoff.on_unreachable();
                }
                self.warnings.warn_failure(&error);
            }
        }

        // A second request for the page may no longer contain the objects that were already yielded.
        if std::mem::take(&mut self.is_within_page) {
            self.state = ReflectorState::NeedsList;
        }
        None
    }
}
