//! Benchmarks writes that are acknowledged only after fsync.

use bytes::Bytes;
use tokio::time::Instant;

use super::client::GrpcConnection;
use super::compare::{OptimizationGoal, Workload};
use super::programs::{StoreBinary, StoreCluster};
use super::wire::{self, ProtobufMessageBuilder};
use crate::Failure;

/// The number of gRPC connections shared by all clients. An API server also multiplexes its requests, but not
/// 300 on one connection.
pub(super) const CONNECTIONS: usize = 8;
const CLIENTS: usize = 300;
const TXNS: usize = 30_000;

/// A running server and the client connections to it.
pub(super) struct WriteFixture {
    pub(super) server: StoreCluster,
    pub(super) connections: Vec<GrpcConnection>,
    /// The last modification revision of each client's key.
    revisions: Vec<i64>,
    newest: i64,
}

impl WriteFixture {
    pub(super) async fn start(program: &StoreBinary, members: usize) -> Result<Self, Failure> {
        let server = StoreCluster::start(program, members)?;
        let connections = GrpcConnection::connect_many(&server.addresses(), CONNECTIONS).await?;
        Ok(Self { server, connections, revisions: vec![0; CLIENTS], newest: 1 })
    }

    /// Runs Kubernetes-style transactions from 300 clients, each writing 1 KiB if the key's revision is as
    /// expected.
    pub(super) async fn txns(&mut self, count: usize) -> Result<(), Failure> {
        let connections = &self.connections;
        let client = async |client: usize, revision: &mut i64| {
            let connection = connections.get(client % connections.len()).ok_or("no connection")?;
            let mut newest = 0;
            for _ in 0..count / CLIENTS {
                newest = txn(connection, client, *revision).await?;
                *revision = newest;
            }
            Ok::<_, Failure>(newest)
        };
        let all = self.revisions.iter_mut().enumerate().map(|(number, revision)| client(number, revision));
        let newest = futures::future::try_join_all(all).await?.into_iter().max().unwrap_or(0);
        self.check_revision(newest, count / CLIENTS * CLIENTS)
    }

    /// Checks that each of `count` writes created exactly one revision.
    fn check_revision(&mut self, newest: i64, count: usize) -> Result<(), Failure> {
        let expected = self.newest + i64::try_from(count)?;
        if newest != expected {
            return Err(format!("revision {newest} after the writes, expected {expected}").into());
        }
        self.newest = newest;
        Ok(())
    }
}

/// Runs one compare-and-swap transaction and returns the new revision.
async fn txn(connection: &GrpcConnection, client: usize, revision: i64) -> Result<i64, Failure> {
    let key = format!("/registry/pods/default/pod-{client}");
    // Compares the key's `mod_revision` for equality.
    let compare = ProtobufMessageBuilder::default().number(2, 2).bytes(3, key.as_bytes()).number(6, revision);
    let put = ProtobufMessageBuilder::default().bytes(1, key.as_bytes()).bytes(2, &[7; 1024]);
    let range = ProtobufMessageBuilder::default().bytes(1, key.as_bytes());
    let txn = ProtobufMessageBuilder::default()
        .message(1, compare)
        .message(2, ProtobufMessageBuilder::default().message(2, put))
        .message(3, ProtobufMessageBuilder::default().message(1, range));
    let response = connection.call("/etcdserverpb.KV/Txn", txn.framed()).await?;
    if wire::number(&response, 2)? != 1 {
        return Err("a transaction lost a race that nobody else ran".into());
    }
    let written = wire::revision(&response)?;
    if written > revision { Ok(written) } else { Err("a revision does not rise".into()) }
}

/// Concurrent transactions against a cluster of one or three members.
pub(super) struct TxnWorkload {
    pub(super) name: &'static str,
    pub(super) members: usize,
}

impl Workload for TxnWorkload {
    type Ready = WriteFixture;

    fn measurements(&self) -> Vec<(String, OptimizationGoal)> {
        vec![
            (self.name.to_owned(), OptimizationGoal::Maximize),
            (format!("{}-cpu-us", self.name), OptimizationGoal::Minimize),
        ]
    }

    async fn prepare(&self, program: &StoreBinary) -> Result<WriteFixture, Failure> {
        WriteFixture::start(program, self.members).await
    }

    async fn sample(&self, ready: &mut WriteFixture) -> Result<Vec<f64>, Failure> {
        let count = TXNS / self.members;
        let started = Instant::now();
        let cpu = ready.server.cpu()?;
        ready.txns(count).await?;
        let seconds = started.elapsed().as_secs_f64();
        let cpu = ready.server.cpu()? - cpu;
        Ok(vec![count as f64 / seconds, cpu * 1e6 / count as f64])
    }
}

/// Concurrent puts of 256-byte values.
pub(super) struct PutWorkload {
    pub(super) name: &'static str,
    pub(super) clients: usize,
    pub(super) count: usize,
}

impl Workload for PutWorkload {
    type Ready = WriteFixture;

    fn measurements(&self) -> Vec<(String, OptimizationGoal)> {
        vec![
            (self.name.to_owned(), OptimizationGoal::Maximize),
            (format!("{}-cpu-us", self.name), OptimizationGoal::Minimize),
        ]
    }

    async fn prepare(&self, program: &StoreBinary) -> Result<WriteFixture, Failure> {
        WriteFixture::start(program, 1).await
    }

    async fn sample(&self, ready: &mut WriteFixture) -> Result<Vec<f64>, Failure> {
        let started = Instant::now();
        let cpu = ready.server.cpu()?;
        let connections = &ready.connections;
        let client = async |client: usize| {
            let connection = connections.get(client % connections.len()).ok_or("no connection")?;
            let mut newest = 0;
            for n in 0..self.count / self.clients {
                let revision = put(connection, &format!("/put/{client}/{}", n % 100)).await?;
                if revision <= newest {
                    return Err("a revision does not rise".into());
                }
                newest = revision;
            }
            Ok::<_, Failure>(newest)
        };
        let newest = futures::future::try_join_all((0..self.clients).map(client)).await?;
        let seconds = started.elapsed().as_secs_f64();
        let cpu = ready.server.cpu()? - cpu;
        ready.check_revision(
            newest.into_iter().max().unwrap_or(0),
            self.count / self.clients * self.clients,
        )?;
        Ok(vec![self.count as f64 / seconds, cpu * 1e6 / self.count as f64])
    }
}

async fn put(connection: &GrpcConnection, key: &str) -> Result<i64, Failure> {
    wire::revision(&write(connection, key.as_bytes(), &[7; 256]).await?)
}

/// Puts one key and returns the encoded response.
pub(super) async fn write(connection: &GrpcConnection, key: &[u8], value: &[u8]) -> Result<Bytes, Failure> {
    let put = ProtobufMessageBuilder::default().bytes(1, key).bytes(2, value);
    connection.call("/etcdserverpb.KV/Put", put.framed()).await
}
