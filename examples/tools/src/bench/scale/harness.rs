//! A control plane with its simulated clients, and the measurements of each phase.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::client::SimulatedClient;
use super::control_plane::{ControlPlane, ControlPlaneProcesses};
use super::encoding::Encoding;
use super::idle::CpuUsage;
use super::load::{self, LoadTestDeployment};
use super::node::HollowKubelet;
use super::objects::node_name;
use super::observer::{self, ObservedPodsAndNodes};
use super::stats::ClientStats;
use super::{NodeLoad, ScaleBenchOptions};
use crate::measurement::Measurement;
use crate::measurement::p99;
use crate::{Failure, progress};

/// The first client number for clients that are not nodes.
pub(super) const FIRST_NON_NODE_CLIENT: usize = 60_000;

pub(super) struct ScaleHarness {
    pub(super) size: usize,
    pub(super) apps: Vec<LoadTestDeployment>,
    /// The nodes by number. A stopped node's tasks are aborted.
    pub(super) nodes: Vec<(Rc<HollowKubelet>, JoinSet<()>)>,
    pub(super) observed: Rc<RefCell<ObservedPodsAndNodes>>,
    pub(super) admin: Rc<SimulatedClient>,
    pub(super) figures: Vec<Measurement>,
    pub(super) options: ScaleBenchOptions,
    /// The CPU usage with all nodes and no pods, once the idle phase has run.
    pub(super) idle: CpuUsage,
    /// The current phase's start time, and the CPU time at that point.
    phase_start: (Instant, f64),
    _observers: JoinSet<()>,
    pub(super) control_plane: ControlPlaneProcesses,
}

impl ScaleHarness {
    pub(super) async fn start(
        side: &ControlPlane,
        size: usize,
        options: &ScaleBenchOptions,
    ) -> Result<Self, Failure> {
        let control_plane = side.start().await?;
        let stats = Rc::<ClientStats>::default();
        let admin = |number| {
            Ok::<_, Failure>(SimulatedClient::new(
                FIRST_NON_NODE_CLIENT + number,
                control_plane.identity("admin", "system:masters")?,
                Encoding::Json,
                Rc::clone(&stats),
            ))
        };
        let observed = Rc::<RefCell<ObservedPodsAndNodes>>::default();
        let mut observers = JoinSet::new();
        observers.spawn_local(Rc::clone(&stats).monitor_lag());
        observers.spawn_local(observer::watch_pods(admin(1)?, Rc::clone(&observed)));
        observers.spawn_local(observer::watch_nodes(admin(2)?, Rc::clone(&observed)));
        let admin = admin(0)?;
        let apps = load::apps(size);
        let options = options.clone();
        let phase_start = (Instant::now(), 0.0);
        let (nodes, figures) = Default::default();
        let mut harness = Self {
            size,
            apps,
            nodes,
            observed,
            admin,
            figures,
            options,
            idle: CpuUsage::default(),
            phase_start,
            _observers: observers,
            control_plane,
        };
        harness.api_ready().await?;
        harness.phase_start = (Instant::now(), harness.control_plane.cpu()?);
        Ok(harness)
    }

    pub(super) fn start_node(&self, number: usize) -> Result<(Rc<HollowKubelet>, JoinSet<()>), Failure> {
        let ScaleBenchOptions { load, proxy_every, .. } = self.options;
        let tls =
            self.control_plane.identity(&format!("system:node:{}", node_name(number)), "system:nodes")?;
        let encoding = if load == NodeLoad::Kubelet { Encoding::Protobuf } else { Encoding::Json };
        let client = SimulatedClient::new(number, tls, encoding, Rc::clone(&self.admin.stats));
        Ok(HollowKubelet::start(number, client, &self.observed, load, number % proxy_every == 0))
    }

    pub(super) async fn api_ready(&mut self) -> Result<(), Failure> {
        while self.admin.drain("/readyz", Encoding::Json).await.is_err() {
            self.pause("the API server").await?;
        }
        Ok(())
    }

    /// Waits until `condition` holds for the pods and nodes that the observer has seen.
    pub(super) async fn wait_until(
        &mut self,
        what: &str,
        condition: impl Fn(&ObservedPodsAndNodes) -> bool,
    ) -> Result<(), Failure> {
        while !condition(&self.observed.borrow()) {
            self.pause(what).await?;
        }
        Ok(())
    }

    /// Runs clients that read large responses. On the nodes' thread, they would delay the nodes' requests, which would
    /// count as the server's latency.
    pub(super) async fn on_own_thread<T: Send + 'static>(
        &mut self,
        what: &str,
        clients: impl AsyncFnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let thread = std::thread::spawn(move || {
            Builder::new_current_thread().enable_all().build().map(|runtime| runtime.block_on(clients()))
        });
        self.wait_until(what, |_| thread.is_finished()).await?;
        Ok(thread.join().map_err(|_| format!("the thread of {what} panicked"))??)
    }

    /// Sleeps briefly, or fails if a client got an unexpected response.
    pub(super) async fn pause(&mut self, awaited: &str) -> Result<(), Failure> {
        let pods = self.observed.borrow().pods.len();
        progress::set_detail(format_args!("waiting for {awaited}; {pods} pods exist"));

        if let Some(error) = self.admin.stats.fatal_error.take() {
            return Err(error.into());
        }
        sleep(Duration::from_millis(20)).await;
        Ok(())
    }

    /// Returns the seconds since the current phase started.
    pub(super) fn elapsed(&self) -> f64 {
        self.phase_start.0.elapsed().as_secs_f64()
    }

    /// Ends a phase, records its measurements, and returns its CPU time.
    pub(super) fn end_phase(&mut self, phase: &str) -> Result<f64, Failure> {
        let stats = Rc::clone(&self.admin.stats);
        let cpu = self.control_plane.cpu()?;
        // A baseline's count is printed only beside one of ours.
        let counted =
            |count: usize| (count > 0 || self.options.binaries.baseline.is_some()).then_some(count as f64);
        let figures = [
            ("s", Some(self.elapsed())),
            ("cpu-s", Some(cpu - self.phase_start.1)),
            ("peak-mib", Some(self.control_plane.take_peak_rss()?)),
            ("call-p99-ms", p99(stats.request_latencies.take())),
            ("connect-p99-ms", p99(stats.connect_latencies.take())),
            ("client-lag-ms", Some(stats.client_lag.take().as_secs_f64() * 1e3)),
            ("pod-start-p99-ms", p99(stats.pod_startup_latencies.take())),
            ("lease-gap-s", Some(stats.lease_gap.take().as_secs_f64())),
            ("lease-timeouts", Some(stats.lease_timeouts.take() as f64)),
            ("false-alarms", counted(self.observed.borrow().false_alarms)),
            ("refused", counted(stats.rejected.take())),
            ("relists", counted(stats.relists.take())),
        ];
        for (name, value) in figures {
            if let Some(value) = value {
                self.record(&format!("{phase}-{name}"), value);
            }
        }
        Ok(cpu - std::mem::replace(&mut self.phase_start, (Instant::now(), cpu)).1)
    }

    pub(super) fn record(&mut self, name: &str, value: f64) {
        self.record_measurement(Measurement::new(name, value));
    }

    pub(super) fn record_measurement(&mut self, figure: Measurement) {
        let name = format!("{}-{}", self.size, figure.name);
        progress::report(format!("{name} {:.1}", figure.ours));
        self.figures.push(Measurement { name, ..figure });
    }
}
