//! Makes the order of a kubelet's events deterministic while time is paused.
//!
//! tokio wakes the receivers of a `watch` channel in a random order. Pod workers that wait for the same
//! object therefore record their events in a random order, within one simulated instant.

use std::time::Duration;

use kube_ctrl_informer::events::{EventRecord, Recorder};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

/// The maximum number of queued events. Further events are dropped, as in the recorder.
const QUEUE_CAPACITY: usize = 1024;

/// Holds events until their instant has passed, and records them sorted by time and object.
#[derive(Debug, Clone)]
pub(crate) struct EventSorter(mpsc::Sender<Box<EventRecord>>);

impl EventSorter {
    /// Spawns a sorter, which stops when its last clone is dropped.
    pub(crate) fn spawn(recorder: Recorder) -> Self {
        let (sender, queue) = mpsc::channel(QUEUE_CAPACITY);
        tokio::spawn(record_in_order(queue, recorder));
        Self(sender)
    }

    pub(crate) fn record(&self, mut event: EventRecord) {
        event.at = Some(Instant::now());
        let _dropped = self.0.try_send(Box::new(event));
    }
}

async fn record_in_order(mut queue: mpsc::Receiver<Box<EventRecord>>, recorder: Recorder) {
    let mut held = Vec::new();
    loop {
        if held.is_empty() {
            let received = queue.recv_many(&mut held, QUEUE_CAPACITY).await;
            if received == 0 {
                return;
            }
        }

        // Paused time advances only when all tasks are idle, so the instant's other events have arrived by then.
        sleep(Duration::from_millis(1)).await;
        while let Ok(event) = queue.try_recv() {
            held.push(event);
        }

        held.sort_by(|a, b| (a.at, &a.about.uid).cmp(&(b.at, &b.about.uid)));
        let past = held.partition_point(|event| event.at < Some(Instant::now()));
        for event in held.drain(..past) {
            recorder.record(*event);
        }
    }
}
