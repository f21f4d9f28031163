//! A container's log, followed.

use kube::Client;
use serde::Deserialize;
use serde_json::json;

use crate::console::Body;
use crate::feed::{Feed, line};
use crate::target::Target;

/// A longer line is sent in parts.
const LONGEST: u64 = 16 << 10;

#[derive(Deserialize)]
pub(super) struct Container {
    namespace: String,
    pod: String,
    container: String,
    previous: bool,
}

pub(super) fn follow(client: Client, of: Container) -> Body {
    Feed::body(async move |feed| {
        let pod = Target::new("", "v1", "pods").named(&of.namespace, &of.pod);
        let mode = if of.previous { "previous" } else { "follow" };
        let query = [("container", of.container.as_str()), ("tailLines", "1000"), (mode, "true")];
        let mut log = Box::pin(client.request_stream(pod.object()?.request("log", &query)?).await?);
        feed.send(&json!({"begin": true})).await;
        while let Some(line) = line(&mut log, LONGEST).await? {
            feed.send(&json!({"text": String::from_utf8_lossy(&line)})).await;
        }
        Ok(())
    })
}
