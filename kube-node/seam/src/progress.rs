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
pub struct Progress(Arc<Mutex<Vec<LayerProgress>>>);

#[derive(Debug)]
struct LayerProgress {
    completed: LayerByteCounter,
    size: u64,
}

impl Progress {
    /// Returns the completed and total bytes of the image layers that were not on the node yet; both are zero
    /// until the layers are known.
    #[must_use]
    pub fn bytes(&self) -> (u64, u64) {
        let mut completed: u64 = 0;
        let mut total: u64 = 0;

        // The sizes come from a registry's manifest, so their sum may overflow.
        for layer in self.0.lock().iter() {
            completed = completed.saturating_add(layer.completed.get().min(layer.size));
            total = total.saturating_add(layer.size);
        }
        (completed, total)
    }

    /// Adds a layer of `size` bytes, whose completed bytes `counter` counts.
    pub fn add(&self, counter: LayerByteCounter, size: u64) {
        self.0.lock().push(LayerProgress { completed: counter, size });
    }

    /// Forgets all layers.
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    /// Registers this progress with the current task's [`PullProgressObserver`], if there is one.
    pub fn register(&self) {
        // The only error is that the task has no observer.
        let _ = OBSERVER.try_with(|observer| *observer.0.lock() = self.clone());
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

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn add(&self, bytes: u64) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// A reader that counts the bytes read.
#[expect(missing_debug_implementations, reason = "a reader need not be `Debug`")]
pub struct ByteCountingReader<R>(pub R, pub LayerByteCounter);

impl<R: Read> Read for ByteCountingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self(reader, counter) = self;
        let count = reader.read(buffer)?;
        counter.add(count as u64);
        Ok(count)
    }
}

/// Reports a simulated progress of `done` out of `total` bytes to the current task's observer.
pub fn report_simulated(done: u64, total: u64) {
    let progress = Progress::default();
    progress.add(LayerByteCounter(Arc::new(done.into())), total);
    progress.register();
}
