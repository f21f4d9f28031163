//! Benchmarks many watchers of the same keys.

use std::cell::Cell;

use bytes::Bytes;
use futures::future::{try_join, try_join_all};
use tokio::time::Instant;

use super::client::{GrpcConnection, ResponseStream};
use super::compare::{OptimizationGoal, Workload};
use super::machine;
use super::programs::{StoreBinary, StoreCluster};
use super::txns::{CONNECTIONS, write};
use super::wire::{self, ProtobufFieldValue, ProtobufMessageBuilder, fields};
use crate::Failure;

const WATCHERS: usize = 10_000;
/// The watchers per gRPC stream. As in etcd's client, one client's watchers share a stream.
const WATCHERS_PER_STREAM: usize = 125;
const PUTS: u64 = 50;

/// 10,000 watchers of one prefix, and one client that repeatedly writes 256 bytes.
pub(super) struct WatchWorkload;

/// A server with its writer and watch streams.
pub(super) struct WatchFixture {
    server: StoreCluster,
    writer: GrpcConnection,
    streams: Vec<WatchStream>,
    written: u64,
    /// The server's RSS growth per watcher, in bytes.
    bytes_per_watcher: f64,
}

/// A gRPC watch stream that carries several watchers.
struct WatchStream {
    responses: ResponseStream,
    /// The request half of the stream. Dropping it closes the stream.
    _requests: h2::SendStream<Bytes>,
    /// The last sequence number that each watcher received.
    seen: Vec<u64>,
}

impl Workload for WatchWorkload {
    type Ready = WatchFixture;

    fn measurements(&self) -> Vec<(String, OptimizationGoal)> {
        let name = |what: &str| format!("watch-10k{what}");
        vec![
            (name(""), OptimizationGoal::Maximize),
            (name("-cpu-us"), OptimizationGoal::Minimize),
            (name("-puts"), OptimizationGoal::Maximize),
            (name("-bytes"), OptimizationGoal::Minimize),
        ]
    }

    async fn prepare(&self, program: &StoreBinary) -> Result<WatchFixture, Failure> {
        let server = StoreCluster::start(program, 1)?;
        let connections = GrpcConnection::connect_many(&server.addresses(), CONNECTIONS + 1).await?;
        let (writer, connections) = connections.split_first().ok_or("no connection")?;
        write(writer, b"/watched/other", &[0; 8]).await?;
        let pid = *server.pids().first().ok_or("no member")?;
        let before = machine::memory(pid, "VmRSS")?;
        let mut streams = Vec::new();
        for connection in connections.iter().cycle().take(WATCHERS / WATCHERS_PER_STREAM) {
            streams.push(WatchStream::open(connection).await?);
        }
        let bytes_per_watcher =
            (machine::memory(pid, "VmRSS")? - before) * f64::from(1 << 20) / WATCHERS as f64;
        Ok(WatchFixture { server, writer: writer.clone(), streams, written: 0, bytes_per_watcher })
    }

    /// Measures events per second, CPU time per event, concurrent puts per second, and memory per watcher.
    async fn sample(&self, ready: &mut WatchFixture) -> Result<Vec<f64>, Failure> {
        let started = Instant::now();
        let cpu = ready.server.cpu()?;
        let from = ready.written;
        let took = Cell::new(0.0);
        let writing = async {
            for n in from + 1..=from + PUTS {
                let mut value = [7; 256];
                value[..8].copy_from_slice(&n.to_be_bytes());
                write(&ready.writer, b"/watched/key", &value).await?;
            }
            took.set(started.elapsed().as_secs_f64());
            Ok(())
        };
        let reading = try_join_all(ready.streams.iter_mut().map(|stream| stream.read_to(from + PUTS)));
        try_join(writing, reading).await?;
        ready.written += PUTS;
        let seconds = started.elapsed().as_secs_f64();
        let cpu = ready.server.cpu()? - cpu;
        let events = (WATCHERS as u64 * PUTS) as f64;
        Ok(vec![events / seconds, cpu * 1e6 / events, PUTS as f64 / took.get(), ready.bytes_per_watcher])
    }
}

impl WatchStream {
    async fn open(connection: &GrpcConnection) -> Result<Self, Failure> {
        let create = || {
            let create = ProtobufMessageBuilder::default().bytes(1, b"/watched/").bytes(2, b"/watched0");
            ProtobufMessageBuilder::default().message(1, create).framed()
        };
        let creates: Vec<_> = (0..WATCHERS_PER_STREAM).map(|_| create()).collect();
        let (mut responses, requests) =
            connection.stream("/etcdserverpb.Watch/Watch", creates.concat().into()).await?;
        let mut created = 0;
        while created < WATCHERS_PER_STREAM {
            responses
                .next(|response| {
                    created += 1;
                    if wire::number(response, 3)? == 1 {
                        Ok(())
                    } else {
                        Err("a watch was not created".into())
                    }
                })
                .await?;
        }
        Ok(Self { responses, _requests: requests, seen: vec![0; WATCHERS_PER_STREAM] })
    }

    /// Reads until every watcher has received each sequence number up to `last`, exactly once and in order.
    async fn read_to(&mut self, last: u64) -> Result<(), Failure> {
        self.seen.iter_mut().filter(|seen| **seen == 0).for_each(|seen| *seen = last - PUTS);
        let mut left = PUTS * WATCHERS_PER_STREAM as u64;
        let seen = &mut self.seen;
        while left > 0 {
            self.responses
                .next(|response| {
                    let watcher = usize::try_from(wire::number(response, 2)?)?;
                    let seen = seen.get_mut(watcher).ok_or("an unknown watcher")?;
                    fields(response, |field, event| match (field, event) {
                        (11, ProtobufFieldValue::Bytes(event)) => {
                            left = left.checked_sub(1).ok_or("too many events")?;
                            check_event(event, seen)
                        }
                        _ => Ok(()),
                    })
                })
                .await?;
        }
        if self.seen.iter().all(|seen| *seen == last) { Ok(()) } else { Err("events are missing".into()) }
    }
}

/// Checks that an event carries the sequence number after `seen`, and advances `seen`.
fn check_event(event: &[u8], seen: &mut u64) -> Result<(), Failure> {
    let value = wire::bytes(wire::bytes(event, 2)?, 5)?;
    let number = value.first_chunk().map_or(0, |number| u64::from_be_bytes(*number));
    if number != *seen + 1 {
        return Err(format!("event {number} after {seen}").into());
    }
    *seen = number;
    Ok(())
}
