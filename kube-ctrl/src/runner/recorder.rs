//! Records Kubernetes Events on behalf of controllers.

use super::EventToRecord;
use crate::Clock;
use kube::Client;
use kube_ctrl_informer::events::{self, EventRecord, EventWriter};

/// An event recorder. Recording never blocks. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Recorder(events::Recorder);

impl Recorder {
    /// Creates a recorder and the writer that must run to send its events to the API server.
    pub(crate) fn new(client: Client, clock: Clock) -> (Self, EventWriter) {
        let (recorder, writer) = events::Recorder::new(client, clock);
        (Self(recorder), writer)
    }

    /// Records an event with `component` as its source.
    pub(crate) fn record(&self, component: &'static str, event: EventToRecord) {
        let EventToRecord { about, severity, reason, message } = event;
        self.0.record(EventRecord::new(component, about, severity, reason, message));
    }
}
