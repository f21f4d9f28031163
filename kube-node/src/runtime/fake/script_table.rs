//! Chooses the script of a container.

use std::time::Duration;

use super::{Script, Selector};
use crate::pod::names::{CONTAINER_ROLE, ROLE_INIT, ROLE_INIT_WITH_APP_IMAGE};
use crate::seam::{ContainerStatus, SandboxStatus};

/// The run time of an init container or a Job's container that has no script. It is long enough for a
/// polling test to see the container running.
const DEFAULT_RUN_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
struct ScriptEntry {
    selector: Selector,
    script: Script,
    has_applied: bool,
}

impl ScriptEntry {
    /// Returns whether this script is meant for the pod's regular containers, and would only keep the given
    /// init container from finishing.
    fn would_block_init(&self, container: &ContainerStatus) -> bool {
        let runs_forever = self.script.run_for.is_none();
        if !runs_forever || self.selector.has_container() {
            return false;
        }

        // An image singles out an init container only if no regular container of the pod has it too.
        match container.annotations.get(CONTAINER_ROLE).map(String::as_str) {
            Some(ROLE_INIT) => !self.selector.has_image(),
            Some(ROLE_INIT_WITH_APP_IMAGE) => true,
            _ => false,
        }
    }
}

/// The scripts of a runtime, in the order in which they were set.
#[derive(Clone, Debug, Default)]
pub(super) struct ScriptTable(Vec<ScriptEntry>);

impl ScriptTable {
    pub(super) fn insert(&mut self, selector: Selector, script: Script) {
        self.0.retain(|entry| entry.selector != selector);
        self.0.push(ScriptEntry { selector, script, has_applied: false });
    }

    /// Returns the script that selects a container, or else the default for its role.
    pub(super) fn for_container(&mut self, container: &ContainerStatus, pod: &SandboxStatus) -> Script {
        let selected =
            self.apply(|entry| entry.selector.matches(container, pod) && !entry.would_block_init(container));
        if let Some(script) = selected {
            return script;
        }

        // The kubelet gives a role only to init containers and to the containers of a Job.
        let is_expected_to_exit = container.annotations.contains_key(CONTAINER_ROLE);
        Script { run_for: is_expected_to_exit.then_some(DEFAULT_RUN_TIME), ..Script::default() }
    }

    /// Returns the message with which a pull of `image` is scripted to fail.
    pub(super) fn pull_error(&mut self, image: &str) -> Option<String> {
        self.apply(|entry| entry.selector.depends_only_on_image() && entry.selector.matches_image(image))?
            .pull_error
    }

    /// Returns the pull error of a script that a pull cannot see, because it selects by pod or container.
    pub(super) fn create_error(
        &mut self,
        container: &ContainerStatus,
        pod: &SandboxStatus,
    ) -> Option<String> {
        self.apply(|entry| !entry.selector.depends_only_on_image() && entry.selector.matches(container, pod))?
            .pull_error
    }

    pub(super) fn applied(&self) -> Vec<(Selector, bool)> {
        self.0.iter().map(|entry| (entry.selector.clone(), entry.has_applied)).collect()
    }

    /// Returns the most specific of the matching scripts, and marks it as applied.
    fn apply(&mut self, matches: impl Fn(&ScriptEntry) -> bool) -> Option<Script> {
        let matching = self.0.iter_mut().filter(|entry| matches(entry));
        // Among equally specific scripts, `max_by_key` returns the one that was set last.
        let entry = matching.max_by_key(|entry| entry.selector.specificity())?;
        entry.has_applied = true;
        Some(entry.script.clone())
    }
}
