//! Detects changes to kube-proxy's config file.

use std::path::Path;
use std::time::Duration;

use kube_cluster_compose::Failure;

/// The poll interval. Polling is needed because a ConfigMap volume swaps the whole directory, which a watch
/// on the file does not see.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Waits until the file's content changes. As upstream, the process then exits so that its supervisor
/// restarts it. Never returns if there is no file.
pub(crate) async fn wait_for_change(file: Option<&Path>) -> Failure {
    let Some(file) = file else { return std::future::pending().await };
    // Without the original content there is nothing to compare with.
    let Ok(original) = tokio::fs::read(file).await else { return std::future::pending().await };

    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // The file may be missing while it is being replaced.
        if let Ok(current) = tokio::fs::read(file).await
            && current != original
        {
            return "content of the proxy server's configuration file was updated".into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn config_file_change_is_detected() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("config.yaml");
        std::fs::write(&file, "a").expect("written");
        let mut waiting = std::pin::pin!(wait_for_change(Some(&file)));
        assert!(
            tokio::time::timeout(POLL_INTERVAL * 3, waiting.as_mut()).await.is_err(),
            "nothing has changed"
        );
        std::fs::write(&file, "b").expect("written");
        assert!(waiting.await.to_string().contains("updated"));
    }
}
