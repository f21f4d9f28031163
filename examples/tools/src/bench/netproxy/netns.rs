//! Network namespaces, each with a dedicated thread inside it.

use std::process::Command;
use std::sync::mpsc;

use rustix::thread::{UnshareFlags, gettid};

use crate::Failure;

type NetnsClosure = Box<dyn FnOnce() + Send>;

/// A network namespace, which is destroyed on drop.
pub(crate) struct NetNamespace {
    work: mpsc::Sender<NetnsClosure>,
    /// The ID of the namespace's thread, by which `ip` can refer to the namespace.
    pub(crate) id: String,
}

impl NetNamespace {
    pub(crate) fn new() -> Result<Self, Failure> {
        let (work, queue) = mpsc::channel::<NetnsClosure>();
        let (id_sender, id_receiver) = mpsc::channel();
        std::thread::spawn(move || {
            #[expect(deprecated, reason = "safe: the namespace of file descriptors is not unshared")]
            let unshared = rustix::thread::unshare(UnshareFlags::NEWNET);
            // The receiver is gone only if the caller panicked.
            let _ = id_sender.send(unshared.map(|()| gettid().as_raw_nonzero().to_string()));
            if unshared.is_ok() {
                for work in &queue {
                    work();
                }
            }
        });
        let netns = Self { work, id: id_receiver.recv()?? };
        netns.sh("ip link set lo up")?;
        Ok(netns)
    }

    /// Runs a closure inside the namespace.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let (done, result) = mpsc::channel();
        self.work
            .send(Box::new(move || drop(done.send(work()))))
            .map_err(|_| "a namespace's thread ended")?;
        Ok(result.recv()?)
    }

    /// Runs a shell command inside the namespace.
    pub(crate) fn sh(&self, command: &str) -> Result<(), Failure> {
        let given = command.to_owned();
        let output = self.run(move || Command::new("sh").args(["-c", &given]).output())??;
        if !output.status.success() {
            return Err(format!("{command}: {}", String::from_utf8_lossy(&output.stderr)).into());
        }
        Ok(())
    }
}
