//! The workload and the writes of a namespace that makes no mistake.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Method;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::client::{Call, Client, Credentials, LanThread, MERGE_PATCH};
use super::mistakes::IMAGE;
use crate::network::{Network, address};
use crate::shell::{ensure, eventually};

const INTERVAL: Duration = Duration::from_millis(100);
/// Only a hang takes this long. `bench api --workload tenant` measures the latency.
const DEADLINE: Duration = Duration::from_secs(30);
pub(super) const ANSWER: &str = "the-bystander-answers";

/// Returns two Deployments, of which `front` is behind the ingress and looks up `back` in DNS for each request.
pub(super) fn objects() -> Value {
    let front = r##"mkdir /cgi-bin; printf "#!/bin/sh\necho; wget -qO- http://back/ 2>&1" >/cgi-bin/page
        chmod +x /cgi-bin/page; exec httpd -f -h /"##;
    let back = format!("echo {ANSWER} >/index.html; exec httpd -f -h /");

    let mut items = vec![
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "state"}, "data": {"n": "00000000"}}),
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "front"}, "spec": {
            "rules": [{"host": "bystander.test", "http": {"paths": [{"path": "/", "pathType": "Prefix",
                "backend": {"service": {"name": "front", "port": {"number": 80}}}}]}}]}}),
    ];
    for (name, script) in [("front", front), ("back", &back)] {
        let labels = json!({"app": name});
        let container = json!({"name": "main", "image": IMAGE, "command": ["sh", "-c", script],
            "resources": {"requests": {"memory": "8Mi", "cpu": "50m"}}});
        let pod = json!({"containers": [container], "terminationGracePeriodSeconds": 1});

        items.push(json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
            "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}}));
        items.push(json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
            "spec": {"selector": labels, "ports": [{"port": 80}]}}));
    }
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}

/// Visits the bystander's site and writes its ConfigMap, until it is dropped.
pub(super) struct Bystander {
    visits: Arc<Attempts>,
    writes: Arc<Attempts>,
    _thread: LanThread,
}

impl Bystander {
    pub(super) fn start(network: &Network, credentials: Credentials) -> Self {
        let visits = Arc::new(Attempts::default());
        let writes = Arc::new(Attempts::default());

        let (visits_seen, writes_seen) = (visits.clone(), writes.clone());
        let thread = LanThread::spawn(network, async move || {
            let client = Client::new(&credentials);
            let call = Call {
                method: Method::PATCH,
                path: "/api/v1/namespaces/bystander/configmaps/state".into(),
                media_type: MERGE_PATCH,
                body: json!({"data": {"n": "{n}"}}).to_string(),
            };
            let write =
                async |number| client.call(&call, number).await.map_err(|refusal| format!("{refusal:?}"));
            tokio::join!(visits_seen.repeat(async |_| visit().await), writes_seen.repeat(write));
        });
        Self { visits, writes, _thread: thread }
    }

    /// Waits for one more visit and write, and panics if any has failed.
    #[track_caller]
    pub(super) fn assert_undisturbed(&self) {
        self.visits.assert_all_succeeded("visits");
        self.writes.assert_all_succeeded("writes");
    }

    pub(super) fn summary(&self) -> String {
        format!("slowest visit {:.0?}, slowest write {:.0?}", self.visits.slowest(), self.writes.slowest())
    }
}

async fn visit() -> Result<(), String> {
    let exchange = async {
        let mut stream = TcpStream::connect((address("one"), 80)).await?;
        stream.write_all(b"GET /cgi-bin/page HTTP/1.0\r\nHost: bystander.test\r\n\r\n").await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok::<_, std::io::Error>(response)
    };
    let response = exchange.await.map_err(|error| error.to_string())?;
    ensure(response.contains(ANSWER), response)
}

/// For each attempt, its duration or its error.
#[derive(Default)]
struct Attempts(Mutex<Vec<Result<Duration, String>>>);

impl Attempts {
    async fn repeat(&self, attempt: impl AsyncFn(usize) -> Result<(), String>) {
        for number in 0..usize::MAX {
            let started = Instant::now();
            let result = match timeout(DEADLINE, attempt(number)).await {
                Ok(Ok(())) => Ok(started.elapsed()),
                Ok(Err(error)) => Err(format!("{} {error}", jiff::Timestamp::now().strftime("%T"))),
                Err(_) => Err(format!("no answer within {DEADLINE:?}")),
            };
            self.0.lock().unwrap().push(result);
            sleep(INTERVAL).await;
        }
    }

    #[track_caller]
    fn assert_all_succeeded(&self, name: &str) {
        let before = self.0.lock().unwrap().len();
        eventually(|| ensure(self.0.lock().unwrap().len() > before, format!("the {name} have stopped")));

        let attempts = self.0.lock().unwrap().clone();
        let errors = Vec::from_iter(attempts.iter().filter_map(|attempt| attempt.as_ref().err()));
        let first = &errors[..errors.len().min(3)];
        assert!(errors.is_empty(), "{} of {} {name} have failed: {first:#?}", errors.len(), attempts.len());
    }

    fn slowest(&self) -> Duration {
        self.0.lock().unwrap().iter().flatten().copied().max().unwrap_or_default()
    }
}
