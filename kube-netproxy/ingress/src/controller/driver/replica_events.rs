//! Selects the Events that one replica writes.

use std::collections::HashMap;

use k8s_openapi::api::core::v1::ObjectReference;

use crate::config::Peers;
use crate::resources::events::WarningEvent;

/// The most refusals of one namespace that a follower reports, since all nodes may refuse the same objects.
const MAX_FOLLOWER_REFUSALS: usize = 16;

/// Returns the Events of the replica on `node`. Each replica reports its own `refusals` of oversized objects, which
/// depend on its node's memory. The other `problems` are the same everywhere, and left to the leader.
pub(super) fn select_events(
    node: &str,
    peers: Option<&Peers>,
    refusals: impl Iterator<Item = (ObjectReference, WarningEvent)>,
    problems: Vec<(ObjectReference, WarningEvent)>,
) -> Vec<(ObjectReference, WarningEvent)> {
    let leads = peers.is_none_or(|peers| peers.leads);
    let mut counts = HashMap::<_, usize>::new();
    let mut events = Vec::new();
    for (object, mut refusal) in refusals {
        let count = counts.entry(object.namespace.clone()).or_default();
        *count += 1;
        if !leads && *count > MAX_FOLLOWER_REFUSALS {
            continue;
        }

        if !node.is_empty() {
            refusal.message = format!("on node {node}, {}", refusal.message);
        }
        events.push((object, refusal));
    }

    if leads {
        events.extend(problems);
    }
    events
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::events::TOO_LARGE;

    fn messages(peers: Option<&Peers>, refusals: usize) -> Vec<String> {
        let refusal = (ObjectReference::default(), WarningEvent::new(TOO_LARGE, "not served".into()));
        let problem = (ObjectReference::default(), WarningEvent::new("Test", "other".into()));
        let events = select_events("small", peers, std::iter::repeat_n(refusal, refusals), vec![problem]);
        events.into_iter().map(|(_, event)| event.message).collect()
    }

    #[test]
    fn every_replica_reports_its_oversized_objects_with_its_node() {
        let follower = Peers::default();
        assert_eq!(messages(None, 1), ["on node small, not served", "other"]);
        assert_eq!(messages(Some(&follower), 1), ["on node small, not served"]);
        assert_eq!(messages(Some(&follower), 100).len(), MAX_FOLLOWER_REFUSALS);
    }
}
