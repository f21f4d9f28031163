//! The `/checkpoint/NAMESPACE/POD/CONTAINER` endpoint, which saves a running container's state for later analysis.

use std::path::Path;
use std::time::Duration;

use http::{Response, StatusCode};

use super::route::ContainerPathParams;
use super::{Body, KubeletServer, find, json, text};
use crate::{Error, Result};

/// Asks the runtime for a checkpoint in `checkpoints` under `root_dir`, and responds with the archive's path.
pub(super) async fn handle(
    server: &KubeletServer,
    root_dir: &Path,
    target: &ContainerPathParams,
    parameters: &[(String, String)],
) -> Result<Response<Body>> {
    let timeout = parse_timeout(parameters)?;
    let id = find::newest(&*server.runtime, target).await?.id;

    let ContainerPathParams { namespace, pod, container } = target;
    let dir = root_dir.join("checkpoints");
    let now = server.clock.rfc3339();
    let location = dir.join(format!("checkpoint-{pod}_{namespace}-{container}-{now}.tar"));

    let written = async {
        // Only the owner may enter the directory: a checkpoint holds the container's memory, including its secrets.
        let created = tokio::fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir).await;
        created.map_err(Error::io(dir.display().to_string()))?;
        server.runtime.checkpoint_container(&id, &location, timeout).await
    };
    Ok(match written.await {
        Ok(()) => json(&serde_json::json!({"items": [location.to_string_lossy()]})),
        Err(error) => {
            let message = format!("checkpointing of {namespace}/{pod}/{container} failed ({error})");
            text(StatusCode::INTERNAL_SERVER_ERROR, &message)
        }
    })
}

/// Parses the last `timeout` parameter, in seconds.
fn parse_timeout(parameters: &[(String, String)]) -> Result<Duration> {
    /// The timeout that tells a runtime to apply its own.
    const RUNTIME_DEFAULT: Duration = Duration::ZERO;

    let Some((_, value)) = parameters.iter().rfind(|(name, _)| name == "timeout") else {
        return Ok(RUNTIME_DEFAULT);
    };
    let seconds: u32 =
        value.parse().map_err(|_| Error::Invalid("cannot parse value of timeout parameter".to_owned()))?;
    Ok(Duration::from_secs(seconds.into()))
}
