//! Streams a container's log.

use kube::Client;
use serde::Deserialize;
use serde_json::json;

use crate::console::Body;
use crate::feed::{JsonLinesSender, read_line};
use crate::target::ResourceRef;

/// The maximum log line length in bytes. Longer lines are split.
const MAX_LINE_BYTES: u64 = 16 << 10;

#[derive(Deserialize)]
pub(super) struct LogRequest {
    namespace: String,
    pod: String,
    container: String,
    previous: bool,
}

pub(super) fn follow(client: Client, params: LogRequest) -> Body {
    JsonLinesSender::body(async move |feed| {
        let pod = ResourceRef::new("", "v1", "pods").named(&params.namespace, &params.pod);
        let mode = if params.previous { "previous" } else { "follow" };
        let query = [("container", params.container.as_str()), ("tailLines", "1000"), (mode, "true")];
        let mut log = Box::pin(client.request_stream(pod.object()?.request("log", &query)?).await?);
        feed.send(&json!({"begin": true})).await;
        while let Some(line) = read_line(&mut log, MAX_LINE_BYTES).await? {
            feed.send(&json!({"text": String::from_utf8_lossy(&line)})).await;
        }
        Ok(())
    })
}
