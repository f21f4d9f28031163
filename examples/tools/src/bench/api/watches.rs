//! One writer, and many who watch what it writes.

use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt;
use tokio::sync::watch;
use tokio::time::Instant;

use super::client::Connection;
use super::programs::{Program, Server};
use crate::Failure;
use crate::store::compare::{Better, Workload};

/// Watchers of one address.
const OF_ONE: usize = 1_000;
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

pub(super) struct Watches {
    pub(super) watchers: usize,
    pub(super) writes: usize,
    /// How many writes the watchers may be behind the writer, who waits for them then.
    pub(super) lead: usize,
}

pub(super) struct Ready {
    server: Server,
    writer: Connection,
    /// Events that all watchers together have seen.
    seen: watch::Receiver<usize>,
    written: usize,
}

impl Workload<Program> for Watches {
    type Ready = Ready;

    fn figures(&self) -> Vec<(String, Better)> {
        let name = format!("watch-{}-lead-{}", self.watchers, self.lead);
        let delay = (format!("{name}-delay-us"), Better::Less);
        vec![(format!("{name}-events"), Better::More), (format!("{name}-cpu-us"), Better::Less), delay]
    }

    async fn prepare(&self, program: &Program) -> Result<Ready, Failure> {
        let server = Server::start(program).await?;
        let (count, mut seen) = watch::channel(0);
        for watcher in 0..self.watchers {
            let machine = u8::try_from(1 + watcher / OF_ONE)?;
            let mut connection = server.client.connect_as(machine).await?;
            let target = format!("{MAPS}?watch=1&resourceVersion=0&labelSelector=bench&timeoutSeconds=3600");
            let answer = connection.send(Method::GET, &target, "json", Bytes::new()).await?;
            let count = count.clone();
            tokio::spawn(async move {
                let (_connection, mut body) = (connection, answer.into_body());
                while let Some(Ok(frame)) = body.frame().await {
                    let data = frame.into_data().unwrap_or_default();
                    let events = data.iter().filter(|byte| **byte == b'\n').count();
                    count.send_modify(|count| *count += events);
                }
            });
        }
        let mut writer = server.client.connect().await?;
        writer.call(Method::POST, MAPS, "json", map()).await?;
        seen.wait_for(|seen| *seen == self.watchers).await?;
        Ok(Ready { server, writer, seen, written: 1 })
    }

    async fn sample(&self, ready: &mut Ready) -> Result<Vec<f64>, Failure> {
        let (started, cpu) = (Instant::now(), ready.server.cpu()?);
        for left in (0..self.writes).rev() {
            ready.written += 1;
            let patch = format!(r#"{{"data":{{"n":"{}"}}}}"#, ready.written);
            ready.writer.call(Method::PATCH, &format!("{MAPS}/map"), "merge-patch+json", patch).await?;
            let wanted = ready.written.saturating_sub(if left == 0 { 0 } else { self.lead }) * self.watchers;
            ready.seen.wait_for(|seen| *seen >= wanted).await?;
        }
        let (seconds, cpu) = (started.elapsed().as_secs_f64(), ready.server.cpu()? - cpu);
        let events = (self.writes * self.watchers) as f64;
        Ok(vec![events / seconds, cpu * 1e6 / events, seconds * 1e6 / self.writes as f64])
    }
}

fn map() -> String {
    let metadata = r#"{"name":"map","labels":{"bench":"yes"}}"#;
    let text = "x".repeat(1024);
    format!(r#"{{"apiVersion":"v1","kind":"ConfigMap","metadata":{metadata},"data":{{"text":"{text}"}}}}"#)
}
