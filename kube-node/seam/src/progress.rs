//! Progress of an image pull or import.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

tokio::task_local! {
    /// Not a parameter of the seam's `pull`, since every decorator of an `ImageService` would have to hand that on.
    static OBSERVER: Observer;
}

/// How far the layers of a pull or an import are. Clones see the same.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Mutex<Vec<(Meter, u64)>>>);

impl Progress {
    /// Bytes that are done, and bytes in all, of the layers that were missing; zeros until these are known.
    #[must_use]
    pub fn bytes(&self) -> (u64, u64) {
        let add = |(done, all): (u64, u64), (meter, size): &(Meter, u64)| {
            (done.saturating_add(meter.0.load(Ordering::Relaxed).min(*size)), all.saturating_add(*size))
        };
        self.0.lock().iter().fold((0, 0), add)
    }

    pub fn add(&self, meter: Meter, size: u64) {
        self.0.lock().push((meter, size));
    }

    pub fn clear(&self) {
        self.0.lock().clear();
    }

    /// Shows this to the [`Observer`] of the current task, if it has one.
    pub fn announce(&self) {
        let _unobserved = OBSERVER.try_with(|observer| *observer.0.lock() = self.clone());
    }
}

/// Follows the pulls that a future makes from an `ImageStore`.
#[derive(Clone, Debug, Default)]
pub struct Observer(Arc<Mutex<Progress>>);

impl Observer {
    pub fn observe<F: Future>(&self, pull: F) -> impl Future<Output = F::Output> + use<F> {
        OBSERVER.scope(self.clone(), pull)
    }

    /// As [`Progress::bytes`], of the latest pull.
    pub fn bytes(&self) -> (u64, u64) {
        self.0.lock().bytes()
    }
}

/// The bytes of one layer that are done.
#[derive(Clone, Debug, Default)]
pub struct Meter(Arc<AtomicU64>);

impl Meter {
    pub fn set(&self, bytes: u64) {
        self.0.store(bytes, Ordering::Relaxed);
    }
}

/// Counts what is read through it.
#[expect(missing_debug_implementations, reason = "not a public API")]
pub struct Metered<R>(pub R, pub Meter);

impl<R: Read> Read for Metered<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect(|n| _ = self.1.0.fetch_add(*n as u64, Ordering::Relaxed))
    }
}

/// A progress of so many bytes, shown to the current task's observer.
pub fn pretend(done: u64, all: u64) {
    let progress = Progress::default();
    progress.add(Meter(Arc::new(done.into())), all);
    progress.announce();
}
