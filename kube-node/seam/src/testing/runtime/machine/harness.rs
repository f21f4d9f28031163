//! Opens the runtime under test several times on the same state, as a machine does across restarts.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use ipnet::IpNet;
use tokio::runtime::Builder;
use tokio::time::timeout;

use crate::SandboxId;
use crate::testing::rule::{Call, WAIT_TIMEOUT};
use crate::testing::runtime::harness::{RuntimeHarness, TestPod, Workload};

/// Opens the runtime under test repeatedly, for [`machine_checks`](super::machine_checks).
///
/// As in a machine, each instance has a tokio runtime of its own, whose tasks end before the next instance opens.
#[derive(Clone)]
#[non_exhaustive]
pub struct MachineHarness {
    /// The node's pod CIDRs, one for each IP family. Default: `10.244.7.0/24`.
    pub pod_cidrs: Vec<IpNet>,
    /// The executable and the arguments before `-c` of a shell in the image of the
    /// [`polite`](RuntimeHarness::polite) workload. Only the group `processes` needs it. Default: `sh`.
    pub shell: Vec<String>,
    open: Arc<dyn Fn() -> BoxFuture<'static, RuntimeHarness> + Send + Sync>,
}

impl MachineHarness {
    /// Creates a harness. Each call of `open` opens the runtime on the same state, as the function that you give to a
    /// machine does, and uses the same log directory.
    pub fn new<F>(open: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = RuntimeHarness> + Send + 'static,
    {
        Self {
            pod_cidrs: vec!["10.244.7.0/24".parse().unwrap()],
            shell: vec!["sh".to_owned()],
            open: Arc::new(move || open().boxed()),
        }
    }

    /// Runs `work` on a new instance that has the pod CIDRs, as a kubelet's does.
    pub(super) async fn with_node<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(&RuntimeHarness) -> T + Send + 'static,
    ) -> T {
        let cidrs = self.pod_cidrs.clone();
        self.with_instance(async move |harness| {
            harness.runtime.set_pod_cidrs(&cidrs).succeeds("`set_pod_cidrs` succeeds").await;
            work(harness).await
        })
        .await
    }

    /// Runs `work` on a new instance, and then ends that instance's tasks.
    pub(super) async fn with_instance<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(&RuntimeHarness) -> T + Send + 'static,
    ) -> T {
        let open = self.open.clone();

        // A tokio runtime cannot be entered or shut down from an async task, so this needs a blocking thread.
        let thread = tokio::task::spawn_blocking(move || {
            run_on_own_executor(async {
                let harness = open().await;
                work(&harness).await
            })
        });
        thread.await.unwrap().unwrap_or_else(|panic| resume_unwind(panic))
    }
}

/// Runs `future` on a new tokio runtime, and ends that runtime's tasks even if the future panics.
fn run_on_own_executor<T>(future: impl Future<Output = T>) -> std::thread::Result<T> {
    let executor = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let bounded = async {
        timeout(2 * WAIT_TIMEOUT, future).await.expect("opening the runtime and calling it take no minutes")
    };

    let outcome = catch_unwind(AssertUnwindSafe(|| executor.block_on(bounded)));
    executor.shutdown_timeout(WAIT_TIMEOUT);
    outcome
}

impl std::fmt::Debug for MachineHarness {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MachineHarness").field("pod_cidrs", &self.pod_cidrs).finish_non_exhaustive()
    }
}

impl RuntimeHarness {
    /// Returns the pod that an earlier instance has run.
    pub(super) async fn adopt_pod(&self, name: &str, id: SandboxId) -> TestPod<'_> {
        let pod = TestPod { harness: self, id, config: self.pod_config(name) };
        assert!(pod.status().await.is_some(), "a new instance lists the sandboxes of an earlier one");
        pod
    }

    pub(super) fn script(&self, shell: &[String], script: &str) -> Workload {
        let command = [shell, &["-c".to_owned(), script.to_owned()]].concat();
        Workload { image: self.polite.image.clone(), command }
    }
}
