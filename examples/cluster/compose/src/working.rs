//! Whether the scheduler and the controllers work, for `kubectl get componentstatuses`.

use std::sync::{Arc, OnceLock};

use kube_api::Builder;
use tokio::sync::watch;

/// The roles beside the API server.
#[derive(Clone, Debug, Default)]
pub(crate) struct Roles {
    pub(crate) scheduler: Working,
    pub(crate) controllers: Working,
}

impl Roles {
    /// Lets the server say how they are.
    pub(crate) fn list_in(&self, builder: Builder) -> Builder {
        let (scheduler, controllers) = (self.scheduler.clone(), self.controllers.clone());
        let builder = builder.component("controller-manager", move || controllers.check());
        builder.component("scheduler", move || scheduler.check())
    }
}

/// Whether a role works that starts after the API server, which is asked for it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Working(Arc<OnceLock<watch::Receiver<bool>>>);

impl Working {
    /// It has started, and this says whether it is ready.
    pub(crate) fn begin(&self, ready: watch::Receiver<bool>) {
        // It starts once.
        let _ = self.0.set(ready);
    }

    /// Why it does not work, if so.
    pub(crate) fn check(&self) -> Result<(), String> {
        match self.0.get() {
            None => Err("it has not started yet".to_owned()),
            // Nobody is left who could say so.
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
    fn a_role_works_between_its_start_and_its_end() {
        let (working, (sender, ready)) = (Working::default(), watch::channel(false));
        assert!(working.check().is_err());
        working.begin(ready);
        assert_eq!(working.check(), Err("it is not ready yet".to_owned()));
        sender.send_replace(true);
        assert_eq!(working.check(), Ok(()));
        drop(sender);
        assert_eq!(working.check(), Err("it has ended".to_owned()));
    }
}
