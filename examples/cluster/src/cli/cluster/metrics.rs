use kube_api::auth::AuthorizationMode;

use super::control_plane::ControlPlane;
use super::{Flags, Parts};
use crate::cli::Failure;
use crate::cli::progress::Progress;
use crate::cli::rights::{self, METRICS_ACCOUNT};

/// Asks the nodes what their pods use, for `kubectl top` and autoscalers.
pub(super) async fn start(
    flags: &Flags,
    control_plane: &ControlPlane,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(), Failure> {
    if flags.authorization_mode.contains(&AuthorizationMode::Rbac) {
        rights::grant_metrics(&control_plane.admin()).await?;
    }
    let client = control_plane.client(METRICS_ACCOUNT, &[]);
    let running = control_plane.metrics.clone().run(client, parts.shutdown.clone());
    parts.spawn("metrics", async move {
        running.await;
        Ok::<_, Failure>(())
    });
    progress.ready("metrics", "for kubectl top and autoscalers");
    Ok(())
}
