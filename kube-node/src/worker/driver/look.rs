//! What the runtime has of the pod.

use std::{collections::BTreeMap, time::Duration};

use super::Worker;
use crate::{
    Result, container_files, log,
    pod::{names, observed::Observed, resize::adopted, spec::pod_ref},
    seam::{ContainerFilter, ContainerState, ContainerStatus, SandboxFilter},
    volumes::{PodDirs, blocking},
};

/// Longest termination message of a container, and of all containers of a pod, in bytes; upstream's.
const MESSAGE_LIMIT: usize = 4 << 10;
const ALL_MESSAGES: usize = 12 << 10;

impl Worker {
    /// Asks the runtime what there is of this pod, until it answers; whether that is something else than before.
    pub(super) async fn look_patiently(&mut self) -> bool {
        loop {
            match self.look().await {
                Ok(observed) => {
                    let has_changed = std::mem::replace(&mut self.observed, observed) != self.observed;
                    return self.look_at_devices() || has_changed;
                }
                Err(error) => {
                    tracing::warn!(pod = %pod_ref(&self.pod), %error, "failed to query the container runtime")
                }
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Whether the health of the pod's devices has changed. A pod that has given them back shows how they were last.
    fn look_at_devices(&mut self) -> bool {
        let health = self.context.devices.health(self.pod.metadata.uid.as_deref().unwrap_or_default());
        !health.is_empty() && std::mem::replace(&mut self.memory.devices, health) != self.memory.devices
    }

    async fn look(&mut self) -> Result<Observed> {
        let uid = pod_ref(&self.pod).uid;
        let runtime = &self.context.runtime;
        let sandboxes = runtime.sandboxes(&SandboxFilter::of_pod(uid.clone())).await?;
        let labels = BTreeMap::from([(names::POD_UID.to_owned(), uid)]);
        let mut found = runtime.containers(&ContainerFilter { labels, ..ContainerFilter::default() }).await?;
        for status in found.iter_mut().filter(|c| c.state == ContainerState::Exited) {
            if !self.last_words.contains_key(&status.id) {
                let words = self.read_last_words(status).await;
                self.last_words.insert(status.id.clone(), words);
            }
            if let Some(words) = self.last_words.get(&status.id).filter(|w| !w.is_empty()) {
                status.message.clone_from(words);
            }
        }
        self.last_words.retain(|id, _| found.iter().any(|c| c.id == *id));
        self.memory.retain_containers(|id| found.iter().any(|c| c.id == *id));
        self.adopt(&found).await;
        self.find_users(&found).await;
        self.find_images().await;
        let observed = Observed::new(sandboxes, found);
        self.find_recursion(&observed).await;
        self.remove_old_files(&observed).await;
        if let Some(ready) = observed.ready_sandbox() {
            self.memory.addresses.clone_from(&ready.ips);
        }
        Ok(observed)
    }

    /// Removes the files of runs that the runtime no longer has, whoever removed them and whenever; those of the last two runs stay.
    async fn remove_old_files(&self, observed: &Observed) {
        for name in self.containers.iter().map(|container| container.name()) {
            let attempts = |of: &Observed| of.instances(name).map(|c| c.attempt).collect::<Vec<_>>();
            let existing = attempts(observed);
            let Some(&latest @ 2..) = existing.first() else { continue };
            if existing != attempts(&self.observed) {
                let is_obsolete = move |attempt| attempt < latest - 1 && !existing.contains(&attempt);
                container_files::remove_runs(&self.context.config, &pod_ref(&self.pod), name, is_obsolete)
                    .await;
            }
        }
    }

    async fn find_users(&mut self, found: &[ContainerStatus]) {
        for ContainerStatus { id, .. } in found.iter().filter(|c| c.state != ContainerState::Created) {
            if !self.memory.users.contains_key(id)
                && let Ok(user) = self.context.runtime.container_user(id).await
            {
                self.memory.users.insert(id.clone(), user);
            }
        }
    }

    async fn find_recursion(&mut self, observed: &Observed) {
        let mut mounts = self.containers.iter().flat_map(|c| c.spec.volume_mounts.iter().flatten());
        let matters = mounts.any(|mount| mount.recursive_read_only.as_deref() == Some("IfPossible"));
        if let Some(sandbox) = observed.sandbox().filter(|_| matters && self.memory.is_recursive.is_none()) {
            let handler = sandbox.annotations.get(names::RUNTIME_HANDLER).map_or("", String::as_str);
            let given = self.context.runtime.isolation(handler).await;
            self.memory.is_recursive = given.ok().map(|given| given.recursive_read_only);
        }
    }

    /// Ends the back-off of containers whose image has come by another way.
    async fn find_images(&mut self) {
        for (name, image) in std::mem::take(&mut self.absent_images) {
            if !matches!(self.context.runtime.images().status(&image).await, Ok(Some(_))) {
                self.absent_images.insert(name, image);
            } else if let Some(problem) = self.memory.problems.get_mut(&name) {
                problem.until = self.context.clock.now();
            }
        }
    }

    /// Finds out what containers have that run already.
    async fn adopt(&mut self, found: &[ContainerStatus]) {
        let is_new = |c: &&ContainerStatus| {
            c.state == ContainerState::Running
                && !self.memory.starting(&c.name)
                && !self.memory.given.contains_key(&c.id)
        };
        let new: Vec<&ContainerStatus> = found.iter().filter(is_new).collect();
        for status in new {
            // One that ends just now is not worth an error, and a runtime that does not answer is asked again.
            let Ok(resources) = self.context.runtime.container_resources(&status.id).await else { continue };
            self.memory.given.insert(status.id.clone(), adopted(&self.pod, status, resources.as_ref()));
        }
    }

    async fn read_last_words(&self, status: &ContainerStatus) -> String {
        let dirs = PodDirs::new(&self.context.config.root_dir, &pod_ref(&self.pod).uid);
        let path = dirs.termination_log(&status.name, status.attempt);
        let policy = status.annotations.get(names::TERMINATION_MESSAGE_POLICY).cloned().unwrap_or_default();
        let log = status.log_path.clone();
        let fallback = policy == "FallbackToLogsOnError" && status.exit_code != 0;
        let limit = message_limit(self.containers.len());
        let work = move || Ok(log::last_words(&path, limit as u64, fallback.then_some(log.as_path())));
        let mut words = blocking(work).await.unwrap_or_default();
        words.truncate(words.floor_char_boundary(limit));
        words
    }
}

/// How long the termination message of one of so many containers may be, in bytes: a pod with many has not more to say, since its status has to be stored.
fn message_limit(containers: usize) -> usize {
    MESSAGE_LIMIT.min(ALL_MESSAGES / containers.max(1))
}

#[cfg(test)]
mod tests {
    #[test]
    fn containers_share_what_a_pod_may_say() {
        assert_eq!([0, 1, 3, 4, 12].map(super::message_limit), [4096, 4096, 4096, 3072, 1024]);
    }
}
