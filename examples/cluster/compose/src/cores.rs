//! Threads that share no work.

use std::thread::available_parallelism;

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

/// A thread for each processor, each with a runtime of its own. They end with the value, whatever is still to be done in them.
#[derive(Debug)]
pub struct Cores {
    runtimes: Vec<Handle>,
    _end: DropGuard,
}

impl Cores {
    /// Threads called `NAME-0` and so on.
    ///
    /// # Errors
    /// If the machine has no threads or files left.
    pub fn start(name: &str) -> std::io::Result<Self> {
        let (end, count) = (CancellationToken::new(), available_parallelism()?.get());
        let start = |n| {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let (handle, ended) = (runtime.handle().clone(), end.clone().cancelled_owned());
            std::thread::Builder::new().name(format!("{name}-{n}")).spawn(move || runtime.block_on(ended))?;
            Ok(handle)
        };
        let runtimes = (0..count).map(start).collect::<std::io::Result<_>>()?;
        Ok(Self { runtimes, _end: end.drop_guard() })
    }

    /// The runtimes.
    #[must_use]
    pub fn runtimes(&self) -> Vec<Handle> {
        self.runtimes.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_runtime_is_one_named_thread_that_ends_with_the_value() {
        let cores = Cores::start("test").unwrap();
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
