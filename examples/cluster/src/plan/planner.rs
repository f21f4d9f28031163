//! Loads a cluster, and runs a question on a thread of its own.

use std::fmt;
use std::time::Duration;

use kube::Client;
use kube_sched::Simulation;
use kube_sched::framework::Profile;
use kube_sched::simulation::{Consolidation, Drain, DrainOptions, Fit, Objects, WorkloadTemplate};

use super::caveats::Caveats;
use super::controllers::Controllers;
use super::error::Error;
use super::query::{self, Consolidate, FitWorkloads, NodeSelection, Query};
use super::report::Report;
use super::source::Source;
use super::version::Version;

const LIST_TIMEOUT: Duration = Duration::from_secs(600);

/// Asks capacity questions about a live cluster or its dumps. Each question reads the cluster again.
///
/// A question runs on its own thread, so it blocks no runtime. If its future is dropped, that thread still finishes.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Planner {
    /// Manifests to add to the simulated cluster first, such as new nodes or workloads. Default: none.
    pub add: Vec<Source>,
    /// The namespace of objects that name none. Default: that of the client, or `default` for dumps.
    pub namespace: String,
    /// The cluster's minor version, such as 36. Default: that of the server, or of the newest kubelet in a dump.
    pub emulated_version: Option<u32>,
    /// The profiles of the cluster's scheduler. Default: none, which means the default profile.
    pub profiles: Vec<Profile>,
    /// The losses that a drain may cause. Default: none.
    pub drain_options: DrainOptions,
    input: Input,
}

#[derive(Clone)]
enum Input {
    Live(Client),
    Dumps(Vec<Source>),
}

impl Planner {
    /// Plans for the cluster of a client, which must be allowed to list its objects.
    pub fn live(client: Client) -> Self {
        Self::new(client.default_namespace().to_owned(), Input::Live(client))
    }

    /// Plans for the cluster that dumps or manifests describe, and contacts no server.
    pub fn from_dumps(dumps: impl IntoIterator<Item = Source>) -> Self {
        Self::new("default".to_owned(), Input::Dumps(dumps.into_iter().collect()))
    }

    /// Counts how many more pods of each workload in `manifests` fit without preemption, up to `max`. Each workload
    /// is tried alone. The other objects in `manifests` are added to the cluster.
    ///
    /// # Errors
    /// Fails if the cluster or `manifests` cannot be read, or if `manifests` has no workload.
    pub async fn fit(
        &self,
        manifests: Source,
        max: usize,
    ) -> Result<Report<Vec<(WorkloadTemplate, Fit)>>, Error> {
        let namespace = self.namespace.clone();
        self.ask(move |objects| {
            let workloads = objects.merge_except_workloads(manifests.read(&namespace)?)?;
            if workloads.is_empty() {
                return Err(Error::NoWorkload { name: manifests.name() });
            }
            Ok(FitWorkloads { workloads, max })
        })
        .await
    }

    /// Drains nodes together, as `kubectl drain --ignore-daemonsets` does. The answer has their names, and where their
    /// pods move.
    ///
    /// # Errors
    /// Fails if the cluster cannot be read, or lacks one of the nodes or zones.
    pub async fn drain(&self, nodes: NodeSelection) -> Result<Report<(Vec<String>, Drain)>, Error> {
        self.ask(|_| Ok(nodes)).await
    }

    /// Finds the nodes that could go together, and why the others stay.
    ///
    /// # Errors
    /// Fails if the cluster cannot be read.
    pub async fn consolidate(&self) -> Result<Report<Consolidation>, Error> {
        self.ask(|_| Ok(Consolidate)).await
    }

    fn new(namespace: String, input: Input) -> Self {
        Self {
            add: Vec::new(),
            namespace,
            emulated_version: None,
            profiles: Vec::new(),
            drain_options: DrainOptions::default(),
            input,
        }
    }

    /// Answers the query that `prepare` returns. `prepare` may add to the cluster's objects.
    async fn ask<Q: Query>(
        &self,
        prepare: impl FnOnce(&mut Objects) -> Result<Q, Error> + Send + 'static,
    ) -> Result<Report<Q::Answer>, Error> {
        let objects = self.list().await?;
        let planner = self.clone();

        // This is no blocking task, because a runtime waits for those: a program could not exit during a long simulation.
        let (sender, receiver) = tokio::sync::oneshot::channel();
        std::thread::Builder::new()
            .spawn(move || {
                // The receiver is gone if the caller has dropped the future.
                let _ = sender.send(planner.simulate(objects, prepare));
            })
            .map_err(|error| Error::Broken(error.into()))?;

        receiver.await.map_err(|_| Error::Broken("its thread panicked".into()))?
    }

    /// Lists the objects of a live cluster. Dumps are read later, on the simulation's thread.
    async fn list(&self) -> Result<Objects, Error> {
        let Input::Live(client) = &self.input else { return Ok(Objects::default()) };
        match tokio::time::timeout(LIST_TIMEOUT, Objects::list(client)).await {
            Ok(listed) => Ok(listed?),
            Err(_) => Err(Error::Timeout),
        }
    }

    /// Does the blocking part of [`ask`](Self::ask).
    fn simulate<Q: Query>(
        &self,
        mut objects: Objects,
        prepare: impl FnOnce(&mut Objects) -> Result<Q, Error>,
    ) -> Result<Report<Q::Answer>, Error> {
        let mut caveats = Caveats::default();
        let version = self.read_sources(&mut objects, &mut caveats)?;
        let query = prepare(&mut objects)?;

        let simulation = self.load(objects, version)?;
        query::answer(&query, &simulation, version, caveats)
    }

    /// Reads the dumps and then the added manifests, and returns the cluster's version.
    fn read_sources(&self, objects: &mut Objects, caveats: &mut Caveats) -> Result<Version, Error> {
        objects.set_default_namespace(&self.namespace);
        if let Input::Dumps(dumps) = &self.input {
            for dump in dumps {
                dump.read_into(objects)?;
            }
        }

        // The version and the missing kinds describe the cluster, so the added manifests must not count for them.
        let version = Version::find(self.emulated_version, objects, caveats);
        objects.set_minor_version(version.minor);
        if matches!(self.input, Input::Dumps(_)) {
            caveats.check_dump(objects);
        }

        for source in &self.add {
            let manifests = source.read(&self.namespace)?;
            objects.apply(manifests).map_err(|error| source.error(error))?;
        }
        Ok(version)
    }

    fn load(&self, objects: Objects, version: Version) -> Result<Simulation, Error> {
        let mut simulation = Controllers::simulate(objects, version)?;
        if simulation.snapshot().node_count() == 0 {
            return Err(Error::NoNodes);
        }

        if !self.profiles.is_empty() {
            simulation = simulation.with_profiles(&self.profiles);
        }
        Ok(simulation.with_drain_options(self.drain_options))
    }
}

impl fmt::Debug for Input {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Live(_) => formatter.write_str("Live"),
            Self::Dumps(dumps) => formatter.debug_tuple("Dumps").field(dumps).finish(),
        }
    }
}
