//! Follows a source: lists it in pages, then watches it, and lists it again when the server asks for that.
//!
//! Nothing here knows the kind, so that the compiler makes this once, and not for every type of object.

use std::ops::Range;

use futures::TryStreamExt;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::complaints::Complaints;
use crate::pace::Pace;
use crate::source::{Lines, PATIENCE};
use crate::wire::{self, EventKind, Page, Stop};
use crate::{Head, Source, Unreadable};

/// What the server says; of an object, where [`Follower::text`] has it until the next thing is asked for.
pub(crate) enum Told {
    Begun,
    There(Range<usize>),
    Gone(Range<usize>),
    Listed(String),
    Passed(String),
    Absent,
}

/// How far a follower is.
enum Place {
    /// Nothing is known, or what is known is too old.
    Nowhere,
    /// The page that this token stands for is next, the first one if there is none.
    Listing(Option<String>),
    /// The last page has come, of the list as of this version.
    Listed(String),
    /// Everything up to this version is known.
    Watching(String),
}

impl Place {
    /// Objects of a list say nothing about where a watch goes on.
    fn reach(&mut self, version: &str, pace: &mut Pace) {
        if let (Self::Watching(at), false) = (self, version.is_empty()) {
            version.clone_into(at);
            pace.reset();
        }
    }
}

/// Where one client is in what a source has to tell.
pub(crate) struct Follower {
    source: Source,
    place: Place,
    /// The page or the line that came last.
    text: String,
    /// The rest of the page that came last.
    page: std::vec::IntoIter<Range<usize>>,
    /// The next page, which the server makes while this one is read.
    ahead: Option<AbortOnDropHandle<Result<String, Stop>>>,
    lines: Option<Lines>,
    /// Lists come in one piece, since one in pages took longer than the server keeps versions.
    in_one: bool,
    /// It is known that the server does not have the kind.
    absent: bool,
    pace: Pace,
    complaints: Complaints,
}

impl Follower {
    pub(crate) fn new(source: Source) -> Self {
        let pace = Pace::new(source.random());
        let complaints = Complaints::about(source.path());
        Self {
            source,
            place: Place::Nowhere,
            text: String::new(),
            page: Vec::new().into_iter(),
            ahead: None,
            lines: None,
            in_one: false,
            absent: false,
            pace,
            complaints,
        }
    }

    /// What the server says next.
    pub(crate) async fn next(&mut self) -> Told {
        loop {
            if let Some(object) = self.page.next() {
                // Reading a page takes long, and others have something to do too.
                tokio::task::coop::consume_budget().await;
                return Told::There(object);
            }
            self.page = Default::default();
            let spent = std::mem::take(&mut self.text);
            match self.advance(spent).await {
                Ok(Some(told)) => return told,
                Ok(None) => {}
                Err(stop) => {
                    if let Some(told) = self.stopped(stop) {
                        return told;
                    }
                }
            }
        }
    }

    /// Goes on after a text that has been read.
    async fn advance(&mut self, spent: String) -> Result<Option<Told>, Stop> {
        // Fresh memory costs more than reading does, so that two pages take turns. A watch may be silent for long, and holds nothing.
        let room = Some(spent).filter(|_| matches!(self.place, Place::Listing(Some(_)))).unwrap_or_default();
        match &mut self.place {
            Place::Nowhere => {
                self.place = Place::Listing(None);
                Ok(Some(Told::Begun))
            }
            Place::Listing(token) => {
                let token = token.clone();
                self.turn_page(token, room.into_bytes()).await.map(|()| None)
            }
            Place::Listed(version) => {
                let version = std::mem::take(version);
                (self.place, self.in_one) = (Place::Watching(version.clone()), false);
                Ok(Some(Told::Listed(version)))
            }
            Place::Watching(version) => {
                let lines = match &mut self.lines {
                    Some(lines) => lines,
                    None => {
                        // Not before: the last pages may be read after the end of the list has been told.
                        self.complaints.listed();
                        self.pace.begin().await;
                        self.lines.insert(self.source.watch(version, &mut self.pace.random).await?)
                    }
                };
                let line = timeout(PATIENCE, lines.try_next()).await.map_err(|_| Stop::Silent)?;
                self.text = line.map_err(kube::Error::ReadEvents)?.ok_or(Stop::Closed)?;
                self.take()
            }
        }
    }

    async fn turn_page(&mut self, token: Option<String>, mut room: Vec<u8>) -> Result<(), Stop> {
        self.pace.begin().await;
        self.text = match self.ahead.take() {
            Some(ahead) => ahead.await.map_err(|_| Stop::Silent)??,
            None => Box::pin(self.source.clone().page(token.clone(), self.in_one, Vec::new())).await?,
        };
        let Page { kind, metadata, items } = Page::of(&self.text)?;
        self.complaints.page(&kind, token.is_none());
        (self.page, self.absent) = (items.into_iter(), false);
        self.place = match metadata.r#continue.filter(|token| !token.is_empty()) {
            Some(token) => {
                room.clear();
                if room.capacity() < self.text.len() {
                    room = Vec::with_capacity(self.text.len() + self.text.len() / 8);
                }
                let next = self.source.clone().page(Some(token.clone()), self.in_one, room);
                self.ahead = Some(AbortOnDropHandle::new(tokio::spawn(next)));
                Place::Listing(Some(token))
            }
            None => Place::Listed(metadata.resource_version.unwrap_or_default()),
        };
        Ok(())
    }

    fn take(&mut self) -> Result<Option<Told>, Stop> {
        match wire::event(&self.text)? {
            (EventKind::Added | EventKind::Modified, at) => Ok(Some(Told::There(at))),
            (EventKind::Deleted, at) => Ok(Some(Told::Gone(at))),
            (EventKind::Bookmark, at) => {
                let version = self.passed(&at).version;
                Ok((!version.is_empty()).then(|| Told::Passed(version.into())))
            }
            (EventKind::Error, at) => Err(Stop::of(serde_json::from_str(self.text(&at))?)),
        }
    }

    /// The object that was told last.
    pub(crate) fn text(&self, at: &Range<usize>) -> &str {
        self.text.get(at.clone()).unwrap_or_default()
    }

    /// Hands over the page of the object that was told last, and where the others are in it. They are not told.
    pub(crate) fn take_page(&mut self) -> (String, std::vec::IntoIter<Range<usize>>) {
        (std::mem::take(&mut self.text), std::mem::take(&mut self.page))
    }

    /// Takes a page back: it is the [`Follower::text`] until the next thing is asked for, and then room for another one.
    pub(crate) fn return_page(&mut self, text: String) {
        self.text = text;
    }

    /// A watch goes on from here, should it break.
    pub(crate) fn reached(&mut self, version: Option<&str>) {
        self.place.reach(version.unwrap_or_default(), &mut self.pace);
    }

    /// The same for the version of the object that was told last.
    pub(crate) fn passed(&mut self, at: &Range<usize>) -> Head<'_> {
        let head = Head::of(self.text.get(at.clone()).unwrap_or_default());
        self.place.reach(&head.version, &mut self.pace);
        head
    }

    /// The same for one that is gone.
    pub(crate) fn gone(&mut self, at: &Range<usize>) -> Head<'_> {
        if self.complaints.names_any() {
            self.complaints.forget(&Head::of(self.text(at)).key());
        }
        self.passed(at)
    }

    /// An object could not be read. Names it, once for each version.
    pub(crate) fn unreadable(&mut self, at: &Range<usize>, error: &dyn std::error::Error) -> Unreadable {
        let object = Unreadable::new(self.text(at));
        self.complaints.name(&object, error);
        object
    }

    /// Decides where to go on.
    fn stopped(&mut self, stop: Stop) -> Option<Told> {
        (self.lines, self.pace.stopped) = (None, true);
        match stop.about(self.source.path()) {
            Stop::Closed => {}
            Stop::Silent => tracing::debug!(path = self.source.path(), "list or watch timed out"),
            Stop::Expired => {
                self.in_one = matches!(self.place, Place::Listing(Some(_)));
                self.place = Place::Nowhere;
                self.pace.lists_again();
            }
            Stop::Absent if matches!(self.place, Place::Listing(None)) => {
                return (!std::mem::replace(&mut self.absent, true)).then_some(Told::Absent);
            }
            Stop::Absent => self.place = Place::Nowhere,
            Stop::Refused(error) => {
                self.complaints.fail(&error);
                // Perhaps it was the version or the token that it did not like.
                if !matches!(self.place, Place::Listing(None)) {
                    self.place = Place::Nowhere;
                }
            }
            Stop::Failed(error) => {
                if matches!(error, kube::Error::Service(_) | kube::Error::HyperError(_)) {
                    self.pace.unreachable();
                }
                self.complaints.fail(&error);
            }
        }
        None
    }
}
