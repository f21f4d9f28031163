//! Notices when a KMS health probe or the reloading of the configuration has panicked.

use tokio_util::sync::CancellationToken;

/// Spawns the long-running tasks of an encryption configuration.
#[derive(Debug, Default)]
pub(super) struct EncryptionTasks {
    failed: CancellationToken,
}

impl EncryptionTasks {
    /// Spawns a task, which returns on its own once its configuration is dropped.
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let fail_on_drop = self.failed.clone().drop_guard();
        tokio::spawn(async move {
            work.await;
            fail_on_drop.disarm();
        });
    }

    /// Resolves when a task has ended without returning.
    pub(super) fn failure(&self) -> impl Future<Output = ()> + Send + use<> {
        self.failed.clone().cancelled_owned()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn panic_of_encryption_task_is_reported() {
        let tasks = EncryptionTasks::default();
        tasks.spawn(async {});
        tokio::time::timeout(Duration::from_secs(1), tasks.failure()).await.unwrap_err();

        tasks.spawn(async { panic!("a requested panic") });
        tokio::time::timeout(Duration::from_secs(1), tasks.failure()).await.unwrap();
    }
}
