//! A control plane with its clients, and the figures of its phases.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::Options;
use super::ledger::{Ledger, p99};
use super::link::{JSON, Link};
use super::load::{self, App};
use super::node::Node;
use super::objects::node_name;
use super::observer::{self, World};
use super::plane::Plane;
use crate::Failure;
use crate::figures::Figure;

/// Clients that are no nodes are numbered from here.
pub(super) const OTHERS: usize = 60_000;

pub(super) struct Stage {
    pub(super) size: usize,
    pub(super) apps: Vec<App>,
    /// By number; the tasks of a lost one are gone.
    pub(super) nodes: Vec<(Rc<Node>, JoinSet<()>)>,
    pub(super) world: Rc<RefCell<World>>,
    pub(super) admin: Rc<Link>,
    pub(super) figures: Vec<Figure>,
    options: Options,
    /// The start of the phase, and the CPU time by then.
    began: (Instant, f64),
    _observers: JoinSet<()>,
    pub(super) plane: Plane,
}

impl Stage {
    pub(super) async fn start(
        peer_bin: Option<&Path>,
        size: usize,
        options: &Options,
    ) -> Result<Self, Failure> {
        let (plane, ledger) = (Plane::start(peer_bin).await?, Rc::<Ledger>::default());
        let admin = |number| {
            Ok::<_, Failure>(Link::new(
                OTHERS + number,
                plane.identity("admin", "system:masters")?,
                Rc::clone(&ledger),
            ))
        };
        let (world, mut observers) = (Rc::<RefCell<World>>::default(), JoinSet::new());
        observers.spawn_local(observer::follow_pods(admin(1)?, Rc::clone(&world)));
        observers.spawn_local(observer::follow_nodes(admin(2)?, Rc::clone(&world)));
        let (admin, apps, options, began) =
            (admin(0)?, load::apps(size), options.clone(), (Instant::now(), 0.0));
        let (nodes, figures) = Default::default();
        let mut stage =
            Self { size, apps, nodes, world, admin, figures, options, began, _observers: observers, plane };
        stage.api_ready().await?;
        stage.began = (Instant::now(), stage.plane.cpu()?);
        Ok(stage)
    }

    pub(super) fn link(&self, number: usize, user: &str, group: &str) -> Result<Rc<Link>, Failure> {
        Ok(Link::new(number, self.plane.identity(user, group)?, Rc::clone(&self.admin.ledger)))
    }

    pub(super) fn node(&self, number: usize) -> Result<(Rc<Node>, JoinSet<()>), Failure> {
        let link = self.link(number, &format!("system:node:{}", node_name(number)), "system:nodes")?;
        Ok(Node::start(number, link, &self.world, number % self.options.proxy_every == 0))
    }

    pub(super) async fn api_ready(&mut self) -> Result<(), Failure> {
        while self.admin.drain("/readyz", JSON).await.is_err() {
            self.pause("the API server").await?;
        }
        Ok(())
    }

    /// Waits until the observers see something.
    pub(super) async fn until(&mut self, what: &str, holds: impl Fn(&World) -> bool) -> Result<(), Failure> {
        while !holds(&self.world.borrow()) {
            self.pause(what).await?;
        }
        Ok(())
    }

    /// Waits a moment, unless the run has failed.
    pub(super) async fn pause(&mut self, awaited: &str) -> Result<(), Failure> {
        self.plane.check()?;
        if let Some(trouble) = self.admin.ledger.trouble.take() {
            return Err(trouble.into());
        }
        if self.elapsed() > 60.0 * self.options.patience as f64 {
            return Err(format!("timed out waiting for {awaited}").into());
        }
        sleep(Duration::from_millis(20)).await;
        Ok(())
    }

    /// Seconds of this phase.
    pub(super) fn elapsed(&self) -> f64 {
        self.began.0.elapsed().as_secs_f64()
    }

    /// Ends a phase with its figures, and answers its CPU time.
    pub(super) fn end(&mut self, phase: &str) -> Result<f64, Failure> {
        let (ledger, cpu) = (Rc::clone(&self.admin.ledger), self.plane.cpu()?);
        let counted = |count: usize| (count > 0).then_some(count as f64);
        let figures = [
            ("s", Some(self.elapsed())),
            ("cpu-s", Some(cpu - self.began.1)),
            ("peak-mib", Some(self.plane.peak()?)),
            ("call-p99-ms", p99(ledger.calls.take())),
            ("pod-start-p99-ms", p99(ledger.starts.take())),
            ("lease-gap-s", Some(ledger.lease_gap.take().as_secs_f64())),
            ("false-alarms", counted(self.world.borrow().false_alarms)),
            ("refused", counted(ledger.refused.take())),
            ("relists", counted(ledger.relists.take())),
        ];
        for (name, value) in figures {
            value.into_iter().for_each(|value| self.note(&format!("{phase}-{name}"), value));
        }
        Ok(cpu - std::mem::replace(&mut self.began, (Instant::now(), cpu)).1)
    }

    #[expect(clippy::print_stderr, reason = "a run takes long, and shows how far it is")]
    pub(super) fn note(&mut self, name: &str, value: f64) {
        let name = format!("{}-{name}", self.size);
        eprintln!("{name} {value:.1}");
        self.figures.push(Figure::new(name, value));
    }
}
