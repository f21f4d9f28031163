//! Sandboxes and containers by ID, or by the prefix of one that `crictl` prints.

use super::Service;
use crate::seam::{ContainerFilter, ContainerId, ContainerStatus, SandboxFilter, SandboxId, SandboxStatus};
use crate::{Error, Result};

/// Only IDs of this many hexadecimal digits are shortened. Among others, the `c1` that is gone would mean `c10`.
const DIGITS: usize = 64;

impl Service {
    pub(super) async fn sandbox(&self, id: &str) -> Result<SandboxStatus> {
        let exact = SandboxFilter { id: Some(SandboxId(id.to_owned())), ..SandboxFilter::default() };
        let mut found = self.runtime.sandboxes(&exact).await?;
        if found.is_empty() && is_short(id) {
            found = self.runtime.sandboxes(&SandboxFilter::default()).await?;
        }
        select("sandbox", id, found, |sandbox| &sandbox.id.0)
    }

    pub(super) async fn container(&self, id: &str) -> Result<ContainerStatus> {
        let mut found = self.runtime.containers(&ContainerFilter::by_id(ContainerId(id.to_owned()))).await?;
        if found.is_empty() && is_short(id) {
            found = self.runtime.containers(&ContainerFilter::default()).await?;
        }
        select("container", id, found, |container| &container.id.0)
    }

    pub(super) async fn containers_of(&self, sandbox: &SandboxId) -> Result<Vec<ContainerStatus>> {
        let filter = ContainerFilter { sandbox: Some(sandbox.clone()), ..ContainerFilter::default() };
        self.runtime.containers(&filter).await
    }
}

/// `None` for what is not found.
pub(super) fn optional<T>(found: Result<T>) -> Result<Option<T>> {
    match found {
        Err(Error::NotFound { .. }) => Ok(None),
        found => found.map(Some),
    }
}

/// Whether the ID in a filter, which may be empty or short, selects `id`.
pub(super) fn selects(filter: &str, id: &str) -> bool {
    filter.is_empty() || names(filter, id)
}

fn is_short(given: &str) -> bool {
    (1..DIGITS).contains(&given.len())
}

fn names(given: &str, id: &str) -> bool {
    let is_hash = || id.len() == DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    given == id || (is_short(given) && id.starts_with(given) && is_hash())
}

fn select<T>(kind: &'static str, given: &str, among: Vec<T>, id: fn(&T) -> &str) -> Result<T> {
    let mut named = among.into_iter().filter(|one| names(given, id(one)));
    match (named.next(), named.next()) {
        (Some(one), None) => Ok(one),
        (None, _) => Err(Error::not_found(kind, given)),
        _ => Err(Error::Invalid(format!("more than one {kind} has an ID that starts with {given:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_unique_prefix_of_a_hash_names_it() {
        let ids = vec![format!("{:0<64}", "ab1"), format!("{:0<64}", "ab2"), "c10".to_owned()];
        let find = |given: &str| select("container", given, ids.clone(), String::as_str);
        assert_eq!([find("ab2").unwrap(), find("c10").unwrap()], ids[1..]);
        assert!(matches!(find("ab"), Err(Error::Invalid(_))));
        assert!(["", "c1", "b1"].into_iter().all(|given| find(given).unwrap_err().is_not_found()));
    }
}
