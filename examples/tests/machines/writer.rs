//! Creates ConfigMaps through one API server until it is dropped, and records the acknowledged ones.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::network::{Network, address};
use super::shell::{Output, ensure, eventually};

const INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Writer {
    server: &'static str,
    /// For each attempt, the ConfigMap's name or the error.
    attempts: Arc<Mutex<Vec<Output>>>,
    stop: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    pub(crate) fn start(network: Arc<Network>, server: &'static str) -> Self {
        let attempts = Arc::new(Mutex::new(Vec::new()));
        let (stop, stopped) = mpsc::channel();

        let recorded = attempts.clone();
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let name = format!("{server}-{}", recorded.lock().unwrap().len());
                let result = create(&network, server, &name);
                recorded.lock().unwrap().push(result.map(|_| name));
            }
        });
        Self { server, attempts, stop, thread: Some(thread) }
    }

    pub(crate) fn acknowledged(&self) -> Vec<String> {
        self.attempts.lock().unwrap().iter().flatten().cloned().collect()
    }

    /// Waits for several more writes, since the next one may have been answered already.
    pub(crate) fn await_writes(&self) {
        let target = self.acknowledged().len() + 3;
        eventually(|| {
            let error = format!("writes to {}: {:?}", self.server, self.attempts.lock().unwrap().last());
            ensure(self.acknowledged().len() >= target, error)
        });
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn create(network: &Network, server: &str, name: &str) -> Output {
    let body = serde_json::json!({"metadata": {"name": name}, "data": {"value": name}});
    network.run(&format!(
        "curl -fsS --noproxy '*' --max-time 5 --cacert ca.crt --oauth2-bearer $(<token) --json '{body}' \
        https://{}:6443/api/v1/namespaces/default/configmaps",
        address(server)
    ))
}
