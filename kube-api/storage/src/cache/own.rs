//! Waiting for what this server has written itself.

use kube_api_schema::error::{Error, Result};

use super::driver::{Cache, READY_WITHIN};

impl Cache {
    /// Waits until the cache shows all that there was when it began, and what this server has written since. The store is not asked for that:
    /// its watch brings it anyway.
    pub async fn wait_own(&self) -> Result<()> {
        self.wait_ready().await?;
        let mut seen = self.0.revision.subscribe();
        let shown = seen.wait_for(|_| self.0.state.lock().shows_own());
        let late = || Error::Unavailable("the watch cache is late".to_owned());
        let shown = tokio::time::timeout(READY_WITHIN, shown).await.map_err(|_| late())?;
        shown.map(drop).map_err(Error::internal)
    }
}
