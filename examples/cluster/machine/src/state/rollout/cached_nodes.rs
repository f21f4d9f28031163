//! The Nodes in a machine's rollout record.

use std::ops::Deref;
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::NodeFacts;

/// A list of Nodes that is parsed on first use. Every poll reads the record, but only a changed setting needs them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct CachedNodes {
    json: Option<Box<RawValue>>,
    #[serde(skip)]
    parsed: OnceLock<Vec<NodeFacts>>,
}

impl From<Vec<NodeFacts>> for CachedNodes {
    fn from(nodes: Vec<NodeFacts>) -> Self {
        // Serialization cannot fail, because every map in `NodeFacts` has string keys.
        Self { json: to_raw_value(&nodes).ok(), parsed: OnceLock::from(nodes) }
    }
}

impl Deref for CachedNodes {
    type Target = [NodeFacts];

    fn deref(&self) -> &[NodeFacts] {
        self.parsed.get_or_init(|| self.json.as_deref().map_or_default(parse)).as_slice()
    }
}

fn parse(json: &RawValue) -> Vec<NodeFacts> {
    match serde_json::from_str(json.get()) {
        Ok(nodes) => nodes,
        Err(error) => {
            tracing::debug!(%error, "the cached Nodes are malformed, so the cache counts as empty");
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::state::rollout::{LocalRollout, NodeFacts};

    #[test]
    fn rollout_record_keeps_nodes_without_parsing_or_rewriting_them() {
        let temp_dir = tempfile::tempdir().unwrap();
        let dir = temp_dir.path();
        let nodes = vec![NodeFacts { name: "one".into(), ..NodeFacts::default() }];
        LocalRollout::update(dir, |local| local.nodes = nodes.clone().into()).unwrap();

        let edited = LocalRollout::update(dir, |local| local.rejected_rollout = Some("id".into())).unwrap();
        assert!(edited.nodes.parsed.get().is_none());
        assert_eq!(LocalRollout::read(dir).nodes.to_vec(), nodes);

        // A directory in place of the temporary file would fail a write.
        std::fs::create_dir(dir.join(".rollout.json.tmp")).unwrap();
        LocalRollout::update(dir, |local| local.nodes = nodes.into()).unwrap();
    }
}
