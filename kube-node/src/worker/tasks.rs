//! The tasks of a pod's running operations.

use std::collections::BTreeMap;

use futures::FutureExt;
use tokio::task::{AbortHandle, JoinError, JoinSet};

use super::operations::PodOperationResult;
use crate::pod::worker_state::PodOperationKey;

/// The output of an operation's task.
#[derive(Debug)]
pub(super) struct FinishedOperation {
    /// The key under which the worker's state tracks the operation. A status patch has none.
    pub(super) key: Option<PodOperationKey>,
    pub(super) result: PodOperationResult,
}

/// Owns the tasks of one pod, and aborts them when it is dropped.
#[derive(Default)]
pub(super) struct OperationTasks {
    all: JoinSet<FinishedOperation>,
    /// The container starts by name. They are the only operations that a terminating pod aborts.
    starts: BTreeMap<String, AbortHandle>,
}

impl OperationTasks {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn spawn(
        &mut self,
        key: Option<PodOperationKey>,
        operation: impl Future<Output = PodOperationResult> + Send + 'static,
    ) {
        let result_key = key.clone();
        let handle = self.all.spawn(operation.map(|result| FinishedOperation { key: result_key, result }));
        if let Some(PodOperationKey::Start(name)) = key {
            self.starts.insert(name, handle);
        }
    }

    /// Waits for a task to end. Returns `None` at once if there is none.
    pub(super) async fn join_next(&mut self) -> Option<Result<FinishedOperation, JoinError>> {
        let joined = self.all.join_next().await?;
        if let Ok(FinishedOperation { key: Some(PodOperationKey::Start(name)), .. }) = &joined {
            self.starts.remove(name);
        }
        Some(joined)
    }

    pub(super) fn abort_starts(&self) {
        for start in self.starts.values() {
            start.abort();
        }
    }

    /// Returns the keys of the starts that have ended. Those that were aborted never give a result.
    pub(super) fn take_ended_starts(&mut self) -> impl Iterator<Item = PodOperationKey> {
        let ended = self.starts.extract_if(.., |_, handle| handle.is_finished());
        ended.map(|(name, _)| PodOperationKey::Start(name))
    }

    /// Releases the spare capacity that an emptied map keeps.
    pub(super) fn shrink(&mut self) {
        self.starts = self.starts.clone();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn aborting_starts_leaves_other_operations_running() {
        let start = PodOperationKey::Start("c".to_owned());
        let mut tasks = OperationTasks::default();
        tasks.spawn(Some(start.clone()), std::future::pending());
        tasks.spawn(Some(PodOperationKey::Volumes), std::future::pending());

        tasks.abort_starts();
        assert!(tasks.join_next().await.unwrap().unwrap_err().is_cancelled());
        assert_eq!(Vec::from_iter(tasks.take_ended_starts()), [start]);
        assert!(!tasks.is_empty());
    }
}
