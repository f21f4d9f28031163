//! The node tree of a YAML document. An alias shares the nodes of its anchor.

use std::collections::HashSet;
use std::rc::Rc;

use super::Error;
use super::scalar::Scalar;

#[derive(Debug, Clone, Default)]
pub(super) struct YamlNode {
    pub(super) line: u32,
    pub(super) kind: YamlNodeKind,
}

#[derive(Debug, Clone, Default)]
pub(super) enum YamlNodeKind {
    #[default]
    Null,
    /// A scalar's source text and its resolved value.
    Scalar(Rc<str>, Scalar),
    List(Rc<[YamlNode]>),
    /// A mapping, whose keys are strings or [`Scalar::Merge`].
    Map(Rc<[(YamlNode, YamlNode)]>),
}

impl YamlNode {
    pub(super) fn is_null(&self) -> bool {
        matches!(self.kind, YamlNodeKind::Null)
    }

    pub(super) fn text(&self) -> &str {
        if let YamlNodeKind::Scalar(text, _) = &self.kind { text } else { "" }
    }

    /// Converts a scalar to a string node, for use as a JSON object key.
    pub(super) fn into_key(self) -> Result<Self, Error> {
        let text = match &self.kind {
            YamlNodeKind::Scalar(_, Scalar::Text | Scalar::Merge) => return Ok(self),
            YamlNodeKind::Scalar(_, Scalar::Bool(value)) => value.to_string(),
            YamlNodeKind::Scalar(_, Scalar::Int(value)) => value.to_string(),
            YamlNodeKind::Scalar(_, Scalar::Uint(value)) => value.to_string(),
            YamlNodeKind::Scalar(_, Scalar::Float(value)) => value.to_string(),
            _ => return Err(Error::new(self.line, "invalid map key")),
        };
        Ok(Self { line: self.line, kind: YamlNodeKind::Scalar(text.into(), Scalar::Text) })
    }

    pub(super) fn without(&self, keys: &[&str]) -> Self {
        let kind = match &self.kind {
            YamlNodeKind::List(items) => {
                YamlNodeKind::List(items.iter().map(|item| item.without(&[])).collect())
            }
            YamlNodeKind::Map(entries) => {
                let kept =
                    entries.iter().filter(|(key, value)| !value.is_null() && !keys.contains(&key.text()));
                YamlNodeKind::Map(kept.map(|(key, value)| (key.clone(), value.without(&[]))).collect())
            }
            other => other.clone(),
        };
        Self { line: self.line, kind }
    }
}

fn is_merge(key: &YamlNode) -> bool {
    matches!(key.kind, YamlNodeKind::Scalar(_, Scalar::Merge))
}

/// Returns an error for the first duplicate key, if any.
pub(super) fn find_duplicate_key(entries: &[(YamlNode, YamlNode)]) -> Option<Error> {
    let mut seen = HashSet::new();
    for (key, _) in entries {
        if !is_merge(key) && !seen.insert(key.text()) {
            return Some(Error::new(key.line, format!("key {:?} already set in map", key.text())));
        }
    }
    None
}

/// Expands each `<<` merge key into the entries of its mappings. Earlier mappings in a merge list take precedence.
pub(super) fn expand_merge_keys(
    entries: Vec<(YamlNode, YamlNode)>,
) -> Result<Vec<(YamlNode, YamlNode)>, Error> {
    if !entries.iter().any(|(key, _)| is_merge(key)) {
        return Ok(entries);
    }
    let mut all = Vec::new();
    for (key, value) in entries {
        if !is_merge(&key) {
            all.push((key, value));
            continue;
        }

        let sources = match &value.kind {
            YamlNodeKind::List(items) => &items[..],
            _ => std::slice::from_ref(&value),
        };
        // The last entry for a key wins, so the earliest mapping is added last.
        for source in sources.iter().rev() {
            let YamlNodeKind::Map(more) = &source.kind else {
                return Err(Error::new(key.line, "map merge requires map or sequence of maps as the value"));
            };
            all.extend(more.iter().cloned());
        }
    }
    Ok(dedup_keys(&all).into_iter().cloned().collect())
}

/// Removes duplicate keys, keeping the last entry for each.
pub(super) fn dedup_keys(entries: &[(YamlNode, YamlNode)]) -> Vec<&(YamlNode, YamlNode)> {
    let mut seen = HashSet::new();
    let mut last: Vec<_> = entries.iter().rev().filter(|(key, _)| seen.insert(key.text())).collect();
    last.reverse();
    last
}
