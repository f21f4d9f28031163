//! Records what controllers tell.

use super::Note;
use crate::Clock;
use kube::Client;
use kube_ctrl_informer::events::{self, EventWriter, Happening};

/// An event recorder. Recording never blocks. Cheap to clone.
#[doc(alias = "EventRecorder")]
#[derive(Clone, Debug)]
pub struct Recorder(events::Recorder);

impl Recorder {
    /// A recorder and the writer that must run for its events to be written.
    pub fn new(client: Client, clock: Clock) -> (Self, EventWriter) {
        let (recorder, writer) = events::Recorder::new(client, clock);
        (Self(recorder), writer)
    }

    /// Records an event of a component.
    pub fn record(&self, component: &'static str, note: Note) {
        let Note { about, severity, reason, message } = note;
        self.0.record(Happening::new(component, about, severity, reason, message));
    }
}
