//! Reports the health of the scheduler and the controller manager for `kubectl get componentstatuses`.

use std::sync::{Arc, OnceLock};

use kube_api::Builder;
use tokio::sync::watch;

/// The health of the control plane components other than the API server.
#[derive(Clone, Debug, Default)]
pub(crate) struct ComponentStatuses {
    pub(crate) scheduler: ComponentHealth,
    pub(crate) controllers: ComponentHealth,
}

impl ComponentStatuses {
    /// Registers the components' health checks with the API server, which serves them as ComponentStatuses.
    pub(crate) fn register(&self, builder: Builder) -> Builder {
        let scheduler = self.scheduler.clone();
        let controllers = self.controllers.clone();
        let builder = builder.component("controller-manager", move || controllers.check());
        builder.component("scheduler", move || scheduler.check())
    }
}

/// The health of the scheduler or controller manager. It is set late, because the API server that reports it
/// starts first.
#[derive(Clone, Debug, Default)]
pub(crate) struct ComponentHealth(Arc<OnceLock<watch::Receiver<bool>>>);

impl ComponentHealth {
    /// Records that the component has started, with the receiver that reports its readiness.
    pub(crate) fn mark_started(&self, ready: watch::Receiver<bool>) {
        // A component starts only once, so a second call is ignored.
        let _ = self.0.set(ready);
    }

    /// Checks the component's health. The error is the message of its ComponentStatus.
    pub(crate) fn check(&self) -> Result<(), String> {
        match self.0.get() {
            None => Err("it has not started yet".to_owned()),
            // The readiness sender was dropped, so the component has exited.
            Some(ready) if ready.has_changed().is_err() => Err("it has ended".to_owned()),
            Some(ready) if *ready.borrow() => Ok(()),
            Some(_) => Err("it is not ready yet".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn component_status_is_healthy_only_while_running_and_ready() {
        let health = ComponentHealth::default();
        let (sender, ready) = watch::channel(false);
        assert!(health.check().is_err());
        health.mark_started(ready);
        assert_eq!(health.check(), Err("it is not ready yet".to_owned()));
        sender.send_replace(true);
        assert_eq!(health.check(), Ok(()));
        drop(sender);
        assert_eq!(health.check(), Err("it has ended".to_owned()));
    }
}
