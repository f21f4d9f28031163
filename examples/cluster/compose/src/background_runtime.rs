//! The threads of the controllers and the scheduler in a process that also serves the API.

use std::thread::available_parallelism;

use tokio::runtime::{Builder, Handle, Runtime};

use crate::blocking_pool::keep_blocking_thread;

/// The most threads that the controllers and the scheduler keep busy.
const MAX_THREADS: usize = 8;

/// A tokio runtime for components whose work must not delay the API server's other clients. Dropping it cancels
/// its tasks.
///
/// An in-process request runs in its caller's task, and flow control does not apply to it. On the API server's
/// runtime, every step of a remote request would wait for all runnable controllers, because tokio neither
/// preempts nor prioritizes tasks. The kernel shares the CPUs between two runtimes in slices of milliseconds.
#[derive(Debug)]
pub struct BackgroundRuntime {
    handle: Handle,
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
}

impl BackgroundRuntime {
    /// Starts one thread per CPU, up to a limit. Each thread first calls `on_thread_start`.
    ///
    /// # Errors
    /// Returns an error if the system is out of file descriptors.
    pub fn start(name: &str, on_thread_start: impl Fn() + Send + Sync + 'static) -> std::io::Result<Self> {
        let threads = available_parallelism().map_or(1, usize::from).min(MAX_THREADS);
        let runtime = Builder::new_multi_thread()
            .worker_threads(threads)
            .thread_name(name)
            .on_thread_start(on_thread_start)
            .enable_all()
            .build()?;
        runtime.spawn(keep_blocking_thread());
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    /// Returns the handle for spawning tasks.
    #[must_use]
    pub fn handle(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for BackgroundRuntime {
    /// Does not wait for the threads, which would panic in async code.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
