//! Whether the configuration file is still the one that was read.

use std::path::Path;
use std::time::Duration;

use kube_cluster_compose::Failure;

/// How often it is looked at. A file of a ConfigMap is exchanged with its folder, which nobody tells who watches the file itself.
const PERIOD: Duration = Duration::from_secs(5);

/// Waits until the file has another content: as upstream's, the process then ends, and whoever started it starts it again. Without a file it waits
/// for ever.
pub(crate) async fn updated(file: Option<&Path>) -> Failure {
    let Some(file) = file else { return std::future::pending().await };
    let read = tokio::fs::read(file).await.ok();
    loop {
        tokio::time::sleep(PERIOD).await;
        // While it is exchanged there may be none.
        if let Ok(now) = tokio::fs::read(file).await
            && read.as_ref().is_some_and(|before| *before != now)
        {
            return "content of the proxy server's configuration file was updated".into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn another_content_is_noticed() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("config.yaml");
        std::fs::write(&file, "a").expect("written");
        let mut waiting = std::pin::pin!(updated(Some(&file)));
        assert!(tokio::time::timeout(PERIOD * 3, waiting.as_mut()).await.is_err(), "nothing has changed");
        std::fs::write(&file, "b").expect("written");
        assert!(waiting.await.to_string().contains("updated"));
    }
}
