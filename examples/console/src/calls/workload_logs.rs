//! Streams the logs of all pods that a selector matches, over one connection.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use serde::{Deserialize, Serialize};

use super::logs::MAX_LINE_BYTES;
use crate::body::Body;
use crate::diagnosis::Container;
use crate::diagnosis::object::{Metadata, decode_typed};
use crate::error::{Result, invalid};
use crate::feed::{JsonLinesSender, read_line};
use crate::target::{JSON, ResourceRef, take_items};

const MAX_STREAMS: usize = 32;
const TAIL_LINES: &str = "500";
/// The time between two searches for new pods and restarted containers.
const LIST_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Deserialize)]
pub(super) struct WorkloadLogRequest {
    namespace: String,
    /// A label selector.
    labels: String,
}

/// A line of the stream.
#[derive(Serialize)]
#[serde(untagged)]
enum LogMessage<'a> {
    /// The first message.
    Begin { begin: bool },
    /// A line of the merged log, labeled with its pod or container.
    Line { source: &'a str, text: &'a str },
    /// The number of logs that are included, and of those for which no stream is free.
    Counts { followed: usize, omitted: usize },
}

/// One run of a container.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Instance {
    pod: String,
    uid: String,
    container: String,
    restarts: usize,
}

impl Instance {
    /// Returns the name with which the page labels the lines.
    fn source(&self) -> String {
        format!("{}/{}", self.pod, self.container)
    }
}

pub(super) fn stream(client: Client, request: WorkloadLogRequest) -> Body {
    JsonLinesSender::body(async move |feed| {
        if request.labels.is_empty() {
            return Err(invalid("a selector is required"));
        }
        let pods =
            ResourceRef { labels: request.labels, ..ResourceRef::of::<Pod>().named(&request.namespace, "") };
        follow_pods(&client, &pods, &feed).await
    })
}

/// Follows the logs of the current and future pods, until they cannot be listed.
async fn follow_pods(client: &Client, target: &ResourceRef, feed: &JsonLinesSender) -> Result<()> {
    let mut followed = BTreeSet::new();
    let mut undecodable = BTreeSet::new();
    let mut streams = FuturesUnordered::new();
    feed.send(&LogMessage::Begin { begin: true }).await;

    loop {
        // An instance stays in `followed` after its log has ended, so that the log is not sent again.
        let (pods, notices) = list_pods(client, target, &mut undecodable).await?;
        let mut instances = instances_with_log(pods);
        followed.retain(|instance| instances.contains(instance));
        instances.retain(|instance| !followed.contains(instance));

        let free_streams = MAX_STREAMS - streams.len();
        let omitted = instances.len().saturating_sub(free_streams);
        for instance in instances.into_iter().take(free_streams) {
            followed.insert(instance.clone());
            streams.push(follow(client, &target.namespace, instance, feed));
        }

        // The streams share the feed, and one that is not polled would keep its place in the queue. So they are polled
        // while this loop sends its own messages.
        let report_and_pause = async {
            for notice in notices {
                feed.send(&LogMessage::Line { source: &notice.pod, text: &notice.text }).await;
            }
            feed.send(&LogMessage::Counts { followed: followed.len(), omitted }).await;
            tokio::time::sleep(LIST_INTERVAL).await;
        };
        let poll_streams = async {
            while streams.next().await.is_some() {}
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = report_and_pause => {}
            () = poll_streams => {}
        }
    }
}

/// A line of the merged log that says that a pod is skipped.
struct Notice {
    pod: String,
    text: String,
}

/// Returns the pods, and a notice for each one that cannot be decoded and is not yet in `undecodable`.
async fn list_pods(
    client: &Client,
    target: &ResourceRef,
    undecodable: &mut BTreeSet<String>,
) -> Result<(Vec<Pod>, Vec<Notice>)> {
    let list = target.page(client, JSON, None).await?.list;

    let mut pods = Vec::new();
    let mut notices = Vec::new();
    for json in take_items(list) {
        match decode_typed::<Pod>(&json) {
            Ok(pod) => pods.push(pod),
            Err(error) => {
                let is_new = undecodable.insert(error.object.name.clone());
                if is_new {
                    notices
                        .push(Notice { pod: error.object.name.clone(), text: format!("{}\n", error.note()) });
                }
            }
        }
    }
    Ok((pods, notices))
}

/// Returns the containers that have a log, those of the newest pods first.
fn instances_with_log(mut pods: Vec<Pod>) -> Vec<Instance> {
    pods.sort_by_key(|pod| Reverse(pod.created()));

    let mut instances = Vec::new();
    for pod in &pods {
        for container in Container::all(pod) {
            if container.is_running() || container.last_exit().is_some() {
                instances.push(Instance {
                    pod: pod.name().into(),
                    uid: pod.uid().into(),
                    container: container.name().into(),
                    restarts: container.restarts(),
                });
            }
        }
    }
    instances
}

/// Forwards one log. A failure is reported as a line of that log, so that the other logs go on.
async fn follow(client: &Client, namespace: &str, instance: Instance, feed: &JsonLinesSender) {
    if let Err(error) = forward_lines(client, namespace, &instance, feed).await {
        let text = format!("The log cannot be read: {error}\n");
        feed.send(&LogMessage::Line { source: &instance.source(), text: &text }).await;
    }
}

async fn forward_lines(
    client: &Client,
    namespace: &str,
    instance: &Instance,
    feed: &JsonLinesSender,
) -> Result<()> {
    // The page merges the logs by their timestamps.
    let query = [
        ("container", instance.container.as_str()),
        ("tailLines", TAIL_LINES),
        ("follow", "true"),
        ("timestamps", "true"),
    ];
    let request = ResourceRef::of::<Pod>().named(namespace, &instance.pod).request("log", &query)?;
    let mut log = Box::pin(client.request_stream(request).await?);

    let source = instance.source();
    while let Some(line) = read_line(&mut log, MAX_LINE_BYTES).await? {
        feed.send(&LogMessage::Line { source: &source, text: &String::from_utf8_lossy(&line) }).await;
    }
    Ok(())
}
