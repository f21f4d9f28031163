//! Benchmarks cluster DNS over a socket: Service queries per CPU second, and how quickly responses reflect changes.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client};
use kube_api::{ApiServer, User};
use kube_netproxy::dns::{Config, Dns};
use kube_store::MemoryStore;
use serde_json::{from_value, json};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::{Measurement, median};
use crate::ingress::thread_cpu_time;
use crate::{Failure, progress};

const SERVICES: usize = 1_000;
const QUERIES: usize = 300_000;
/// The number of queries in flight.
const WINDOW: usize = 32;
/// The number of endpoint changes whose propagation is timed.
const CHANGES: u8 = 50;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn run() -> Result<Vec<Measurement>, Failure> {
    progress::step("DNS queries");
    let server = ApiServer::builder(Arc::new(MemoryStore::new())).build().await?;
    let client = Client::new(server.as_component(User::admin()), "default");
    let services = Api::<Service>::default_namespaced(client.clone());
    for n in 0..SERVICES {
        let service = json!({"metadata": {"name": format!("s{n}")}, "spec": {"ports": [{"port": 80}]}});
        services.create(&PostParams::default(), &from_value(service)?).await?;
    }
    let (address, serving) = DnsServerThread::start(client.clone()).await?;
    tokio::task::spawn_blocking(move || send_queries(address)).await??;
    let answers = QUERIES as f64 / serving.stop()?.as_secs_f64();
    let (address, serving) = DnsServerThread::start(client.clone()).await?;
    let times = measure_propagation(&client, address).await?;
    serving.stop()?;
    let worst = times.iter().copied().fold(0.0, f64::max);
    Ok(vec![
        Measurement::rate("netproxy/dns-answers-per-core", answers),
        Measurement::new("netproxy/dns-after-change-ms", median(times)),
        Measurement::new("netproxy/dns-after-change-worst-ms", worst),
    ])
}

/// A DNS server on its own thread, so that its CPU time can be measured separately.
struct DnsServerThread {
    thread: std::thread::JoinHandle<Result<Duration, Failure>>,
    shutdown: CancellationToken,
}

impl DnsServerThread {
    async fn start(client: Client) -> Result<(SocketAddr, Self), Failure> {
        let (ready, address) = tokio::sync::oneshot::channel();
        let shutdown = CancellationToken::new();
        let stop = shutdown.clone();
        let thread = std::thread::spawn(move || serve(client, ready, stop));
        Ok((address.await?, Self { thread, shutdown }))
    }

    /// Stops the server and returns the CPU time that it used.
    fn stop(self) -> Result<Duration, Failure> {
        self.shutdown.cancel();
        self.thread.join().map_err(|_| "cluster DNS panicked")?
    }
}

/// Returns the milliseconds from each acknowledged endpoint update until DNS returns the new address.
async fn measure_propagation(client: &Client, server: SocketAddr) -> Result<Vec<f64>, Failure> {
    let headless =
        json!({"metadata": {"name": "headless"}, "spec": {"clusterIP": "None", "ports": [{"port": 80}]}});
    let services = Api::<Service>::default_namespaced(client.clone());
    services.create(&PostParams::default(), &from_value(headless)?).await?;
    let slices = Api::<EndpointSlice>::default_namespaced(client.clone());
    let slice = json!({"metadata": {"name": "headless", "labels": {"kubernetes.io/service-name": "headless"}},
        "addressType": "IPv4", "ports": [], "endpoints": []});
    slices.create(&PostParams::default(), &from_value(slice)?).await?;
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await?;
    socket.connect(server).await?;
    let mut times = Vec::new();
    let mut response = [0; 512];
    for n in 0..CHANGES {
        let address = Ipv4Addr::new(10, 0, 1, n);
        let patch = Patch::Merge(json!({"endpoints": [{"addresses": [address]}]}));
        slices.patch("headless", &PatchParams::default(), &patch).await?;
        let started = Instant::now();
        loop {
            socket.send(&encode_query("headless")).await?;
            let length = timeout(RESPONSE_TIMEOUT, socket.recv(&mut response)).await??;
            // The response has one record, so it ends with the address.
            if response[..length].ends_with(&address.octets()) {
                break;
            }
        }
        times.push(started.elapsed().as_secs_f64() * 1e3);
    }
    Ok(times)
}

/// Serves DNS until `shutdown`, and returns the CPU time used since it became ready.
fn serve(
    client: Client,
    ready: tokio::sync::oneshot::Sender<SocketAddr>,
    shutdown: CancellationToken,
) -> Result<Duration, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let udp = tokio::net::UdpSocket::bind("127.0.0.1:0").await?;
        let tcp = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let address = udp.local_addr()?;
        let dns = Dns::new(client, Config::default())?;
        let mut complete = dns.ready();
        let serving = tokio::spawn(dns.run(udp, tcp, shutdown));
        complete.wait_for(|complete| *complete).await?;
        let before = thread_cpu_time("thread-self")?;
        ready.send(address).map_err(|_| "nobody asks")?;
        serving.await??;
        Ok(thread_cpu_time("thread-self")?.saturating_sub(before))
    })
}

/// Encodes a DNS query for a Service's A record.
fn encode_query(service: &str) -> Vec<u8> {
    let mut bytes = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in [service, "default", "svc", "cluster", "local", ""] {
        bytes.push(label.len() as u8);
        bytes.extend_from_slice(label.as_bytes());
    }
    bytes.extend([0, 1, 0, 1]);
    bytes
}

/// Sends all queries and checks each response.
fn send_queries(server: SocketAddr) -> Result<(), Failure> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(RESPONSE_TIMEOUT))?;

    let mut response = [0; 512];
    for n in 0..QUERIES + WINDOW {
        if n < QUERIES {
            socket.send(&encode_query(&format!("s{}", n % SERVICES)))?;
        }
        if n >= WINDOW {
            socket.recv(&mut response).map_err(|error| format!("no answer: {error}"))?;
            // Expects RCODE 0 and exactly one answer record.
            if response[3] & 15 != 0 || response[7] != 1 {
                return Err(format!("a wrong answer: {:?}", &response[..12]).into());
            }
        }
    }
    Ok(())
}
