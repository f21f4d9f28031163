//! The reconcile loop, which decides when the routes are rebuilt and which replica writes the results.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::OptionFuture;
use kube_ctrl_informer::Pacer;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::IngressProxy;
use super::reconciler::RouteReconciler;
use super::replica_events::select_events;
use crate::controller::cluster_state::IngressInformers;
use crate::protocol::listener_key::SharedListenerPorts;
use crate::resources::events::{REPORT_INTERVAL, WarningEventReporter};
use crate::server::listen::ProxyServer;

/// Debounce delay: changes within this time are handled in one rebuild.
const DEBOUNCE: Duration = Duration::from_millis(10);
/// The longest interval between two rebuilds that sustained changes cause.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Delay before a failed write is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);

impl IngressProxy {
    /// Rebuilds the routes after each change, and writes Events and statuses. Never returns.
    pub(super) async fn run_rebuilds(
        &self,
        informers: &IngressInformers,
        changed: &Arc<Notify>,
        server: &Arc<ProxyServer>,
        ports: SharedListenerPorts,
        mut reporter: WarningEventReporter,
    ) {
        informers.wait_for_sync(&self.config).await;

        let mut reconciler = RouteReconciler::new(self, informers, changed, server, ports);
        let mut forwarded_rx = self.forwarded_ports.clone();
        let mut peers_rx = self.peers.clone();
        let mut policy_changes = self.policy_check.as_ref().map(|check| check.changes().fuse());
        let mut pacer = Pacer::new(MAX_PAUSE);

        loop {
            let was_ready = *self.ready.borrow();
            let started = Instant::now();
            let peers = peers_rx.as_mut().map(|peers| peers.borrow_and_update().clone());
            let is_leader = peers.as_ref().is_none_or(|peers| peers.leads);

            let admitted = reconciler.admitted_ingresses();
            let (mut plan, problems) = reconciler.install_routes(&admitted, peers.as_ref()).await;

            // A rebuild reads all objects, so without pauses N changes would cost N squared steps.
            let pause = if was_ready { pacer.pause_after(started.elapsed()) } else { Duration::ZERO };
            let next_rebuild = Instant::now() + pause;

            if reconciler.awaits_secrets() {
                changed.notify_one();
                if is_leader {
                    // Events and statuses would call a Secret missing that has not been requested yet.
                    tracing::debug!("deferring Events and statuses until the TLS Secrets in use are watched");
                    continue;
                }
            } else {
                server.forwarder.loaded.send_replace(true);
                self.ready.send_replace(true);
            }

            let refusals = admitted.problems.into_iter().chain(take(&mut plan.refusals));
            let events = select_events(&self.config.node_name, peers.as_ref(), refusals, problems);
            reporter.report(events.into_iter());

            let succeeded = if is_leader {
                reconciler.write(&admitted.ingresses, &plan, peers.as_ref()).await
            } else {
                reconciler.follow_leader(&plan).await
            };
            reconciler.confirm_listeners(&plan.pending, is_leader);

            // Even without a change, failures are retried and Events are renewed before they expire.
            let requeue_after = if succeeded { REPORT_INTERVAL } else { RETRY_DELAY };
            tokio::select! {
                () = changed.notified() => {}
                Some(Ok(())) = OptionFuture::from(peers_rx.as_mut().map(|peers| peers.changed())) => {}
                Some(Ok(())) = OptionFuture::from(forwarded_rx.as_mut().map(|ports| ports.changed())) => {}
                Some(Some(())) = OptionFuture::from(policy_changes.as_mut().map(StreamExt::next)) => {}
                () = tokio::time::sleep(requeue_after) => {}
            }
            tokio::time::sleep_until(next_rebuild.max(Instant::now() + DEBOUNCE)).await;
        }
    }
}
