//! Looks up sandboxes and containers by ID, or by an ID prefix such as `crictl` prints.

use super::CriService;
use crate::seam::{ContainerFilter, ContainerId, ContainerStatus, SandboxFilter, SandboxId, SandboxStatus};
use crate::{Error, Result};

/// The length of a hexadecimal ID. Only such IDs match by prefix; otherwise the ID `c1` of a removed
/// container would match `c10`.
const FULL_ID_LEN: usize = 64;

impl CriService {
    pub(super) async fn sandbox(&self, id: &str) -> Result<SandboxStatus> {
        let exact = SandboxFilter { id: Some(SandboxId(id.to_owned())), ..SandboxFilter::default() };
        let mut found = self.runtime.sandboxes(&exact).await?;
        if found.is_empty() && has_prefix_length(id) {
            found = self.runtime.sandboxes(&SandboxFilter::default()).await?;
        }
        find_unique("sandbox", id, found, |sandbox| &sandbox.id.0)
    }

    pub(super) async fn container(&self, id: &str) -> Result<ContainerStatus> {
        let mut found = self.runtime.containers(&ContainerFilter::by_id(ContainerId(id.to_owned()))).await?;
        if found.is_empty() && has_prefix_length(id) {
            found = self.runtime.containers(&ContainerFilter::default()).await?;
        }
        find_unique("container", id, found, |container| &container.id.0)
    }

    pub(super) async fn containers_of(&self, sandbox: &SandboxId) -> Result<Vec<ContainerStatus>> {
        let filter = ContainerFilter { sandbox: Some(sandbox.clone()), ..ContainerFilter::default() };
        self.runtime.containers(&filter).await
    }
}

/// Maps a `NotFound` error to `None`.
pub(super) fn optional<T>(found: Result<T>) -> Result<Option<T>> {
    match found {
        Err(Error::NotFound { .. }) => Ok(None),
        found => found.map(Some),
    }
}

/// Returns whether a filter's ID, which may be empty or a prefix, matches `id`.
pub(super) fn matches_id_filter(filter: &str, id: &str) -> bool {
    filter.is_empty() || matches_id(filter, id)
}

fn has_prefix_length(query: &str) -> bool {
    (1..FULL_ID_LEN).contains(&query.len())
}

fn matches_id(query: &str, id: &str) -> bool {
    query == id || (has_prefix_length(query) && id.starts_with(query) && is_hex_id(id))
}

fn is_hex_id(id: &str) -> bool {
    id.len() == FULL_ID_LEN && id.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the only candidate whose ID matches `query`.
fn find_unique<T>(kind: &'static str, query: &str, candidates: Vec<T>, id: fn(&T) -> &str) -> Result<T> {
    let mut matching = candidates.into_iter().filter(|item| matches_id(query, id(item)));
    match (matching.next(), matching.next()) {
        (Some(item), None) => Ok(item),
        (None, _) => Err(Error::not_found(kind, query)),
        _ => Err(Error::Invalid(format!("more than one {kind} has an ID that starts with {query:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_lookup_accepts_only_unique_prefix_of_hex_id() {
        let ids = vec![format!("{:0<64}", "ab1"), format!("{:0<64}", "ab2"), "c10".to_owned()];
        let find = |query: &str| find_unique("container", query, ids.clone(), String::as_str);
        assert_eq!([find("ab2").unwrap(), find("c10").unwrap()], ids[1..]);
        assert!(matches!(find("ab"), Err(Error::Invalid(_))));
        assert!(["", "c1", "b1"].into_iter().all(|query| find(query).unwrap_err().is_not_found()));
    }
}
