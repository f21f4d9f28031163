//! Streams a container's log.

use kube::Client;
use serde::Deserialize;
use serde_json::json;

use crate::body::Body;
use crate::feed::{JsonLinesSender, read_line};
use crate::target::ResourceRef;

/// The maximum log line length in bytes. Longer lines are split.
pub(super) const MAX_LINE_BYTES: u64 = 16 << 10;
/// The lines with which a followed log begins.
const TAIL_LINES: &str = "5000";

#[derive(Deserialize)]
pub(super) struct LogRequest {
    namespace: String,
    pod: String,
    container: String,
    previous: bool,
    #[serde(default)]
    timestamps: bool,
    /// Whether to send the whole log and end, instead of following its tail.
    #[serde(default)]
    whole: bool,
}

pub(super) fn stream(client: Client, params: LogRequest) -> Body {
    JsonLinesSender::body(async move |feed| {
        let pod = ResourceRef::new("", "v1", "pods").named(&params.namespace, &params.pod);
        let flag = |is_set: bool| if is_set { "true" } else { "" };
        let query = [
            ("container", params.container.as_str()),
            ("tailLines", if params.whole { "" } else { TAIL_LINES }),
            ("follow", flag(!params.whole && !params.previous)),
            ("previous", flag(params.previous)),
            ("timestamps", flag(params.timestamps)),
        ];
        let mut log = Box::pin(client.request_stream(pod.object()?.request("log", &query)?).await?);
        feed.send(&json!({"begin": true})).await;
        while let Some(line) = read_line(&mut log, MAX_LINE_BYTES).await? {
            feed.send(&json!({"text": String::from_utf8_lossy(&line)})).await;
        }
        Ok(())
    })
}
