//! Progress of an image pull or import.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

tokio::task_local! {
    /// The observer of the current task's image pulls. It is a task-local because every decorator of an
    /// `ImageService` would have to forward a parameter of `pull`.
    static OBSERVER: PullProgressObserver;
}

/// The per-layer progress of an image pull or import. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Mutex<Vec<(LayerByteCounter, u64)>>>);

impl Progress {
    /// Returns the completed and total bytes of the image layers that were not on the node yet; both are zero
    /// until the layers are known.
    #[must_use]
    pub fn bytes(&self) -> (u64, u64) {
        let add = |(done, total): (u64, u64), (meter, size): &(LayerByteCounter, u64)| {
            (done.saturating_add(meter.0.load(Ordering::Relaxed).min(*size)), total.saturating_add(*size))
        };
        self.0.lock().iter().fold((0, 0), add)
    }

    /// Adds a layer of `size` bytes.
    pub fn add(&self, meter: LayerByteCounter, size: u64) {
        self.0.lock().push((meter, size));
    }

    /// Forgets all layers.
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    /// Registers this progress with the current task's [`PullProgressObserver`], if there is one.
    pub fn register(&self) {
        let _unobserved = OBSERVER.try_with(|observer| *observer.0.lock() = self.clone());
    }
}

/// Observes the progress of the `ImageStore` pulls that a future performs.
#[derive(Clone, Debug, Default)]
pub struct PullProgressObserver(Arc<Mutex<Progress>>);

impl PullProgressObserver {
    /// Runs `pull` with this observer.
    pub fn observe<F: Future>(&self, pull: F) -> impl Future<Output = F::Output> + use<F> {
        OBSERVER.scope(self.clone(), pull)
    }

    /// Returns [`Progress::bytes`] of the latest pull.
    pub fn bytes(&self) -> (u64, u64) {
        self.0.lock().bytes()
    }
}

/// A counter of the completed bytes of one layer.
#[derive(Clone, Debug, Default)]
pub struct LayerByteCounter(Arc<AtomicU64>);

impl LayerByteCounter {
    /// Sets the number of completed bytes.
    pub fn set(&self, bytes: u64) {
        self.0.store(bytes, Ordering::Relaxed);
    }
}

/// A reader that counts the bytes read.
#[expect(missing_debug_implementations, reason = "a reader need not be `Debug`")]
pub struct ByteCountingReader<R>(pub R, pub LayerByteCounter);

impl<R: Read> Read for ByteCountingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect(|n| _ = self.1.0.fetch_add(*n as u64, Ordering::Relaxed))
    }
}

/// Reports a simulated progress of `done` out of `total` bytes to the current task's observer.
pub fn report_simulated(done: u64, total: u64) {
    let progress = Progress::default();
    progress.add(LayerByteCounter(Arc::new(done.into())), total);
    progress.register();
}
