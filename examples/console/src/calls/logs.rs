//! Streams a container's log.

use http::Request;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use serde::{Deserialize, Serialize};

use crate::body::Body;
use crate::error::Result;
use crate::feed::{JsonLinesSender, read_line};
use crate::target::ResourceRef;

/// The maximum log line length in bytes. Longer lines are split.
pub(super) const MAX_LINE_BYTES: u64 = 16 << 10;
/// The number of lines with which a followed log begins.
const TAIL_LINES: &str = "5000";

#[derive(Deserialize)]
pub(super) struct LogRequest {
    namespace: String,
    pod: String,
    container: String,
    /// Whether to send the log of the instance before the current one.
    previous: bool,
    #[serde(default)]
    timestamps: bool,
    /// Whether to send the whole log and end, instead of following its tail.
    #[serde(default)]
    whole: bool,
}

impl LogRequest {
    fn to_api_request(&self) -> Result<Request<Vec<u8>>> {
        let mut query = vec![("container", self.container.as_str())];
        if !self.whole {
            query.push(("tailLines", TAIL_LINES));
        }
        if self.previous {
            query.push(("previous", "true"));
        } else if !self.whole {
            query.push(("follow", "true"));
        }
        if self.timestamps {
            query.push(("timestamps", "true"));
        }

        ResourceRef::of::<Pod>().named(&self.namespace, &self.pod).object()?.request("log", &query)
    }
}

/// A line of the stream.
#[derive(Serialize)]
#[serde(untagged)]
enum LogMessage {
    /// The log has been opened.
    Begin {
        begin: bool,
    },
    Line {
        text: String,
    },
}

pub(super) fn stream(client: Client, request: LogRequest) -> Body {
    JsonLinesSender::body(async move |feed| {
        let request = request.to_api_request()?;
        let mut log = Box::pin(client.request_stream(request).await?);

        feed.send(&LogMessage::Begin { begin: true }).await;
        while let Some(line) = read_line(&mut log, MAX_LINE_BYTES).await? {
            let text = String::from_utf8_lossy(&line).into_owned();
            feed.send(&LogMessage::Line { text }).await;
        }
        Ok(())
    })
}
