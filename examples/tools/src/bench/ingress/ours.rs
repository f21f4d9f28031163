//! Our proxy with one Ingress.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use examples::cores::Cores;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::Ingress;
use kube::api::PostParams;
use kube::{Api, Client};
use kube_api::{ApiServer, User};
use kube_netproxy_ingress::{Config, IngressProxy};
use kube_store::MemoryStore;
use serde_json::{from_value, json};
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{ADDRESS, Proxy, time_of_threads};
use crate::Failure;
use crate::netproxy::place::Place;

/// The threads that connections live on.
#[derive(Clone, Copy, Debug)]
pub(super) enum Threads {
    /// One, as nginx has here.
    One,
    /// One for each processor that shares no work, as `cluster` has them.
    Own,
    /// As many that take work from each other.
    Shared,
}

impl Threads {
    /// What they are called.
    fn name(self) -> &'static str {
        match self {
            Self::One => "single",
            Self::Own => "ingress",
            Self::Shared => "shared",
        }
    }
}

/// Ends when dropped.
pub(super) struct Ours {
    address: SocketAddr,
    threads: Threads,
    _stop: DropGuard,
    runtime: Option<Runtime>,
    _cores: Option<Cores>,
}

impl Ours {
    pub(super) async fn start(place: &Place, client: Client, threads: Threads) -> Result<Self, Failure> {
        // Threads stay in the namespace in which they begin, and connect to servers there.
        let (runtime, cores) = match threads {
            Threads::One | Threads::Own => (None, Some(place.run(move || Cores::start(threads.name()))??)),
            Threads::Shared => {
                let mut builder = Builder::new_multi_thread();
                builder.enable_all().thread_name(threads.name());
                (Some(place.run(move || builder.build())??), None)
            }
        };
        let mut lanes = cores.as_ref().map(Cores::runtimes).unwrap_or_default();
        if matches!(threads, Threads::One) {
            lanes.truncate(1);
        }
        let runtime_of_all = runtime.as_ref().map(|runtime| runtime.handle().clone());
        let here = lanes.first().cloned().or(runtime_of_all).ok_or("a machine without processors")?;
        let (listener, shutdown) =
            (place.run(|| TcpListener::bind(SocketAddr::from((ADDRESS, 0))))??, CancellationToken::new());
        listener.set_nonblocking(true)?;
        let (address, until) = (listener.local_addr()?, shutdown.clone());
        let config = Config { classless: true, access_log: false, ..Config::default() };
        let proxy = IngressProxy::new(client, config)?.on(lanes);
        let mut ready = proxy.ready();
        here.spawn(async move {
            let listener = tokio::net::TcpListener::from_std(listener)?;
            proxy.run(Some(listener), None, until).await;
            Ok::<_, std::io::Error>(())
        });
        ready.wait_for(|ready| *ready).await?;
        Ok(Self { address, threads, _stop: shutdown.drop_guard(), runtime, _cores: cores })
    }
}

impl Drop for Ours {
    fn drop(&mut self) {
        // To wait for its threads would hold up the one that drops it.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// A cluster with one Ingress for the server.
pub(super) async fn cluster(server: SocketAddr) -> Result<Client, Failure> {
    let api = ApiServer::builder(Arc::new(MemoryStore::new())).build().await?;
    let client = Client::new(api.as_user(User::admin()), "default");
    create(&client, server).await?;
    Ok(client)
}

async fn create(client: &Client, server: SocketAddr) -> Result<(), Failure> {
    let service: Service =
        from_value(json!({"metadata": {"name": "web"}, "spec": {"ports": [{"port": 80}]}}))?;
    Api::default_namespaced(client.clone()).create(&PostParams::default(), &service).await?;
    let slice: EndpointSlice = from_value(json!({
        "metadata": {"name": "web", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4", "ports": [{"name": "", "port": server.port()}], "endpoints": [{"addresses": [server.ip()]}]}))?;
    Api::default_namespaced(client.clone()).create(&PostParams::default(), &slice).await?;
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let path = json!({"path": "/", "pathType": "Prefix", "backend": backend});
    let ingress: Ingress = from_value(json!({"metadata": {"name": "web"},
        "spec": {"rules": [{"host": "a.test", "http": {"paths": [path]}}]}}))?;
    Api::default_namespaced(client.clone()).create(&PostParams::default(), &ingress).await?;
    Ok(())
}

impl Proxy for Ours {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn used(&self) -> Result<Duration, Failure> {
        time_of_threads(self.threads.name())
    }
}
