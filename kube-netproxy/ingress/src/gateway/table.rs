//! Finds the rule that takes a request.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kube_ctrl_informer::Key;

use super::rule::{Asked, Rank, Rule};
use crate::access::readings;

/// Where clients come in.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Door {
    /// Whose own address it is at; none for the sockets that all share.
    pub(crate) gateway: Option<Key>,
    /// As clients know it.
    pub(crate) port: u16,
    pub(crate) is_encrypted: bool,
}

impl Door {
    pub(crate) fn scheme(&self) -> &'static str {
        if self.is_encrypted { "https" } else { "http" }
    }
}

/// The rules of all Gateways, by socket and by the Gateways' namespace.
#[derive(Debug, Default)]
pub(crate) struct Tables(BTreeMap<Door, HashMap<String, Table>>);

/// The rules of listeners by the listeners' hosts. Hosts are written without the star of a wildcard; no host is the empty one.
#[derive(Debug, Default)]
pub(super) struct Table(HashMap<String, Hosts>);

/// Rules by the hosts of their routes.
type Hosts = HashMap<String, Vec<(Rank, Arc<Rule>)>>;

/// A host as tables write it.
pub(crate) fn written(host: &str) -> String {
    host.strip_prefix('*').unwrap_or(host).to_lowercase()
}

/// What may stand for a host, the most special first: itself, wildcards, everything.
pub(crate) fn names(host: &str) -> impl Iterator<Item = &str> {
    let wildcards = host.match_indices('.').filter_map(|(at, _)| host.get(at..));
    std::iter::once(host).filter(|host| !host.is_empty()).chain(wildcards).chain([""])
}

/// The hosts that both a listener and a route take; empty ones take all.
pub(super) fn common(listener: &str, route: &str) -> Option<String> {
    let takes = |wide: &str, narrow: &str| {
        wide.is_empty() || wide == narrow || (wide.starts_with('.') && narrow.ends_with(wide))
    };
    match () {
        () if takes(listener, route) => Some(route.to_owned()),
        () if takes(route, listener) => Some(listener.to_owned()),
        () => None,
    }
}

impl Table {
    /// Makes a listener known, which takes its hosts from others that are less special.
    pub(super) fn listen(&mut self, listener: &str) {
        self.0.entry(listener.to_owned()).or_default();
    }

    /// Makes a listener known that fails all its requests.
    pub(super) fn close(&mut self, listener: &str) {
        let rule = Rule::closed();
        self.add(listener, listener, rule.rank(None, String::new()), Arc::new(rule));
    }

    pub(super) fn add(&mut self, listener: &str, host: &str, rank: Rank, rule: Arc<Rule>) {
        let rules = self.0.entry(listener.to_owned()).or_default().entry(host.to_owned()).or_default();
        // Of the same rank the first in its route stays first.
        let at = rules.partition_point(|(other, _)| *other <= rank);
        rules.insert(at, (rank, rule));
    }

    fn find(&self, asked: &Asked<'_>) -> Option<Arc<Rule>> {
        let hosts = names(asked.host).find_map(|name| self.0.get(name))?;
        let mut rules = names(asked.host).filter_map(|name| hosts.get(name)).flatten();
        rules.find(|(_, rule)| rule.takes(asked)).map(|(_, rule)| rule.clone())
    }
}

impl Tables {
    pub(super) fn at(&mut self, door: &Door, namespace: &str) -> &mut Table {
        self.0.entry(door.clone()).or_default().entry(namespace.to_owned()).or_default()
    }

    /// A closed rule also takes what a backend may read as its path.
    pub(crate) fn find(&self, door: &Door, namespace: &str, asked: &Asked<'_>) -> Option<Arc<Rule>> {
        let table = self.0.get(door)?.get(namespace)?;
        let closed =
            |path: &String| table.find(&Asked { path, ..*asked }).filter(|rule| rule.action.is_closed);
        readings(asked.path).iter().find_map(closed).or_else(|| table.find(asked))
    }
}
