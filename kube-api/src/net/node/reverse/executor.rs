use tokio_util::sync::CancellationToken;

/// Runs a tunnel's tasks until the token is cancelled. Dropping hyper's connection would leave open streams running.
#[derive(Clone)]
pub(super) struct TunnelExecutor(pub(super) CancellationToken);

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for TunnelExecutor {
    fn execute(&self, task: F) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(task));
    }
}
