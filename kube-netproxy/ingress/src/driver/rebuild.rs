//! What follows from each change in the cluster: new routes, and writes.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::networking::v1::Ingress;
use kube::Resource;
use kube_ctrl_informer::Key;
use serde_json::json;
use tokio::sync::Notify;

use super::IngressProxy;
use crate::Peers;
use crate::access::{AuthSecrets, Lookups, auth_secret};
use crate::certificates::Selection;
use crate::destinations::Destinations;
use crate::doors::Doors;
use crate::gateway::{Plan, Ports};
use crate::listen::Server;
use crate::ownership::{Owners, ingress_claims};
use crate::problems::{AGAIN, Problem, Reporter, missing_certificates};
use crate::routes::{Routes, served};
use crate::secrets::Read;
use crate::tuning::PathPatterns;
use crate::world::{Known, World};
use crate::writer::Writer;

/// Changes within this time are taken in together.
const GATHER: Duration = Duration::from_millis(10);
/// When a status that could not be written is tried again.
const RETRY: Duration = Duration::from_secs(5);

/// What is kept from one change to the next.
struct Rebuilder<'r> {
    proxy: &'r IngressProxy,
    world: &'r World,
    server: &'r Arc<Server>,
    ports: Ports,
    read: Read,
    known: Known,
    patterns: PathPatterns,
    secrets: AuthSecrets,
    /// The TLS Secrets that were looked for last time.
    certificates: BTreeSet<Key>,
    doors: Option<Doors>,
}

impl IngressProxy {
    /// Has no end.
    pub(super) async fn rebuild(
        &self,
        world: &World,
        changed: &Arc<Notify>,
        server: &Arc<Server>,
        ports: Ports,
        mut reporter: Reporter,
    ) {
        world.settled(&self.config).await;
        let (read, known, patterns, secrets, certificates) = Default::default();
        let doors = self.config.gateway_endpoint.map(|ip| Doors::new(server.clone(), ip));
        let mut this = Rebuilder {
            proxy: self,
            world,
            server,
            ports,
            read,
            known,
            patterns,
            secrets,
            certificates,
            doors,
        };
        let mut following = self.peers.clone();
        loop {
            let peers = following.as_mut().map(|peers| peers.borrow_and_update().clone());
            let ours = served(&world.ingresses.list(), &world.classes.list(), &self.config);
            let (plan, problems) = this.serve(&ours, peers.as_ref(), changed).await;
            self.ready.send_replace(true);
            let worked = if peers.as_ref().is_none_or(|peers| peers.leads) {
                reporter.report(problems);
                this.write(&ours, &plan, peers.as_ref()).await
            } else {
                OptionFuture::from(this.doors.as_mut().map(|doors| doors.follow(&plan.fronts))).await
                    != Some(false)
            };
            tokio::select! {
                () = changed.notified() => {}
                Some(Ok(())) = OptionFuture::from(following.as_mut().map(|peers| peers.changed())) => {}
                () = tokio::time::sleep(if worked { AGAIN } else { RETRY }) => {}
            }
            tokio::time::sleep(GATHER).await;
        }
    }
}

impl Rebuilder<'_> {
    /// Puts routes and certificates in force; what is left to write, and the events to record.
    async fn serve(
        &mut self,
        ours: &[Arc<Ingress>],
        peers: Option<&Peers>,
        changed: &Arc<Notify>,
    ) -> (Plan, Vec<(ObjectReference, Problem)>) {
        let (proxy, world, by_name) = (self.proxy, self.world, self.proxy.config.secrets_by_name);
        let mut used: BTreeSet<_> = ours.iter().filter_map(|one| auth_secret(one)).collect();
        let watched = used.iter().chain(self.certificates.iter().filter(|_| by_name)).cloned().collect();
        self.secrets.watch(watched, &proxy.client, changed).await;
        let (secrets, asked) = (&self.secrets, RefCell::new(BTreeSet::new()));
        let certificate = |key: &Key| {
            asked.borrow_mut().insert(key.clone());
            let found = if by_name { secrets.get(key) } else { world.secrets.get(key) };
            found.filter(|secret| secret.type_.as_deref() == Some("kubernetes.io/tls"))
        };
        let destinations = Arc::new(Destinations::new(world.caches.clone(), &proxy.config, self.ports));
        let find = |namespace: &str, name: &str| destinations.find(namespace, name);
        let users = |key: &Key, layout| secrets.users(key, layout);
        let (routes, mut problems) = Routes::build_with(
            ours,
            &Lookups { find: &find, users: &users, destinations: &destinations },
            &mut self.patterns,
        );
        for (ingress, problems) in ours.iter().zip(&mut problems) {
            problems.extend(missing_certificates(ingress, |key| certificate(key).is_some()));
        }
        let addresses = peers.map_or_else(|| proxy.config.addresses.clone(), Peers::addresses);
        let mut plan =
            world.plan(&proxy.config, (self.ports, &addresses), &destinations, &certificate, &mut self.known);
        plan.claims.extend(ours.iter().flat_map(|ingress| ingress_claims(ingress)));
        plan.certificates.extend(self.read.hosts(ours, &certificate));
        let owners = Arc::new(Owners::new(take(&mut plan.claims), take(&mut plan.certificates)));
        proxy.certificates.replace(Selection::Shared(owners.clone()));
        *self.server.forwarder.rules.write() = (take(&mut plan.tables), routes.owned_by(owners.clone()));
        let asked = asked.take();
        used.extend(asked.iter().filter(|key| certificate(key).is_some()).cloned());
        proxy.secrets.send_if_modified(|known| std::mem::replace(known, used) != *known);
        if std::mem::replace(&mut self.certificates, asked) != self.certificates && by_name {
            changed.notify_one();
        }
        (plan, per_object(ours, problems).chain(owners.conflicts()).collect())
    }

    /// Says whether all writes worked.
    async fn write(&mut self, ours: &[Arc<Ingress>], plan: &Plan, peers: Option<&Peers>) -> bool {
        let (config, writer) = (&self.proxy.config, Writer(self.proxy.client.clone()));
        let mut worked = true;
        if let Some((doors, ip)) = self.doors.as_mut().zip(config.gateway_endpoint) {
            let alone = || json!([{"addresses": [ip], "conditions": {"ready": true}}]);
            let endpoints = peers.map_or_else(alone, |peers| peers.endpoints(ip));
            worked =
                doors.keep(&plan.fronts, &self.world.caches.services.list(), (&endpoints, &writer)).await;
            if config.announce {
                worked &= doors.announce(self.ports, self.world, (&endpoints, &writer)).await;
            }
        }
        let addresses = peers.map_or_else(|| config.addresses.clone(), Peers::addresses);
        worked & writer.tell(ours, &addresses).await & writer.write(&plan.statuses).await
    }
}

fn per_object(
    ingresses: &[Arc<Ingress>],
    problems: Vec<Vec<Problem>>,
) -> impl Iterator<Item = (ObjectReference, Problem)> {
    let each = ingresses.iter().zip(problems);
    each.flat_map(|(ingress, problems)| {
        problems.into_iter().map(|problem| (ingress.object_ref(&()), problem))
    })
}
