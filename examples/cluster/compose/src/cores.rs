//! Thread-per-core tokio runtimes, without work stealing.

use std::thread::available_parallelism;

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

/// A pool with one thread per CPU, each running its own single-threaded tokio runtime. Dropping the pool
/// stops the threads and cancels their pending tasks.
#[derive(Debug)]
pub struct PerCoreRuntimes {
    runtimes: Vec<Handle>,
    _shutdown: DropGuard,
}

impl PerCoreRuntimes {
    /// Starts the threads, named `NAME-0`, `NAME-1` and so on.
    ///
    /// # Errors
    /// Returns an error if the system is out of threads or file descriptors.
    pub fn start(name: &str) -> std::io::Result<Self> {
        let shutdown = CancellationToken::new();
        let count = available_parallelism()?.get();

        let mut runtimes = Vec::with_capacity(count);
        for index in 0..count {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            runtimes.push(runtime.handle().clone());

            // A current-thread runtime runs its tasks only while a thread blocks on it.
            let cancelled = shutdown.clone().cancelled_owned();
            std::thread::Builder::new()
                .name(format!("{name}-{index}"))
                .spawn(move || runtime.block_on(cancelled))?;
        }
        Ok(Self { runtimes, _shutdown: shutdown.drop_guard() })
    }

    /// Returns a handle to each thread's runtime.
    #[must_use]
    pub fn runtimes(&self) -> Vec<Handle> {
        self.runtimes.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn per_core_runtimes_use_named_threads_and_stop_on_drop() {
        let cores = PerCoreRuntimes::start("test").unwrap();
        let names = cores.runtimes().into_iter().map(|runtime| {
            let name = runtime.spawn(async { std::thread::current().name().map(str::to_owned) });
            futures::executor::block_on(name).unwrap().unwrap()
        });
        let names: Vec<_> = names.collect();
        assert_eq!(names, (0..names.len()).map(|n| format!("test-{n}")).collect::<Vec<_>>());
        let endless = cores.runtimes()[0].spawn(std::future::pending::<()>());
        drop(cores);
        assert!(futures::executor::block_on(endless).unwrap_err().is_cancelled());
    }
}
