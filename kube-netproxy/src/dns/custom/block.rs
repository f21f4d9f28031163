//! A server block: the `rewrite`, `hosts` and `forward` directives for a set of zones.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;

use hickory_proto::op::Query;
use hickory_proto::rr::Name;

use super::error::DirectiveError;
use super::hosts::Hosts;
use super::rewrite::RewriteRule;
use super::syntax::Directive;
use super::{ConfigMapData, ForwardRule, HostsAnswer, is_in_zones, parse_zones};

/// The directory in which CoreDNS would find the ConfigMap's keys as files.
const MOUNT_DIR: &str = "/etc/coredns/custom/";

/// The directives of a server block. The default value is the default block, without any.
#[derive(Debug, Default)]
pub(in crate::dns) struct ServerBlock {
    /// The number of labels of the block's longest zone, which is 0 only for the default block.
    zone_labels: u8,
    /// Whether the block's zones are below the cluster domain, and so take precedence over its records.
    pub(in crate::dns) is_below_cluster_domain: bool,
    rewrites: Vec<RewriteRule>,
    hosts: Vec<Hosts>,
    forwards: Vec<Arc<ForwardRule>>,
    /// The zones for which a directive asks for a restriction that the server cannot enforce.
    closed_zones: Vec<Name>,
}

impl ServerBlock {
    pub(super) fn for_zones(zones: &[Name], cluster_domain: &Name) -> Self {
        Self {
            zone_labels: zones.iter().map(Name::num_labels).max().unwrap_or_default(),
            is_below_cluster_domain: zones.iter().any(|zone| cluster_domain.zone_of(zone)),
            ..Self::default()
        }
    }

    pub(in crate::dns) fn is_default(&self) -> bool {
        self.zone_labels == 0
    }

    /// Whether queries for `name` fail, unless the cluster's records cover it.
    pub(in crate::dns) fn is_closed(&self, name: &Name) -> bool {
        is_in_zones(&self.closed_zones, name)
    }

    /// Returns the name to look up instead of `name`, if a rule matches.
    pub(in crate::dns) fn rewrite(&self, name: &Name) -> Option<Name> {
        let mut rewritten = None;
        for rule in &self.rewrites {
            let Some(next) = rule.apply(rewritten.as_ref().unwrap_or(name)) else { continue };
            rewritten = Some(next);
            if !rule.continues {
                break;
            }
        }
        rewritten
    }

    /// Returns `None` if the query falls through all `hosts` directives.
    pub(in crate::dns) fn lookup_hosts(&self, query: &Query) -> Option<HostsAnswer> {
        self.hosts.iter().find_map(|hosts| hosts.lookup(query))
    }

    pub(in crate::dns) fn forward_rule(&self, name: &Name) -> Option<&Arc<ForwardRule>> {
        self.forwards.iter().find(|rule| rule.matches(name))
    }

    /// Whether the block may change the response to `query`.
    pub(in crate::dns) fn affects(&self, query: &Query) -> bool {
        !self.is_default()
            || self.is_closed(&query.name)
            || self.rewrite(&query.name).is_some()
            || self.lookup_hosts(query).is_some()
            || self.forward_rule(&query.name).is_some()
    }
}

/// Adds directives to server blocks, and collects the problems.
pub(super) struct BlockParser<'a> {
    data: &'a ConfigMapData,
    /// The ConfigMap key that is being parsed.
    pub(super) key: &'a str,
    problems: Vec<String>,
    hosts_keys: BTreeSet<&'a str>,
    forward_count: usize,
}

impl<'a> BlockParser<'a> {
    pub(super) fn new(data: &'a ConfigMapData) -> Self {
        Self { data, key: "", problems: Vec::new(), hosts_keys: BTreeSet::new(), forward_count: 0 }
    }

    pub(super) fn report(&mut self, line: usize, message: impl Display) {
        self.problems.push(format!("{}:{line}: {message}", self.key));
    }

    pub(super) fn extend(&mut self, block: &mut ServerBlock, directives: &[Directive]) {
        for directive in directives {
            if let Some(zones) = restricted_zones(directive) {
                block.closed_zones.extend(zones);
                let name = directive.name();
                self.report(
                    directive.line,
                    format!("{name} cannot be enforced, so its outside names are refused"),
                );
            } else if let Err(cause) = self.add(block, directive) {
                self.report(directive.line, format!("{} is ignored: {cause}", directive.name()));
            }
        }
    }

    fn add(&mut self, block: &mut ServerBlock, directive: &Directive) -> Result<(), DirectiveError> {
        match (directive.name(), &directive.arguments()[..]) {
            ("rewrite", _) => block.rewrites.push(RewriteRule::parse(directive)?),
            ("hosts", arguments) => {
                let file = self.hosts_file(directive.line, arguments.first().copied());
                block.hosts.push(Hosts::parse(directive, file)?);
            }
            ("forward", _) => {
                self.forward_count += 1;
                let rule = ForwardRule::parse(directive, self.forward_count, block.zone_labels)?;
                block.forwards.push(Arc::new(rule));
            }
            // These describe what the server does anyway.
            ("cache", [] | ["30"]) | ("errors" | "loadbalance" | "loop" | "reload", _)
                if directive.block.is_empty() => {}
            ("cache", _) => return Err(DirectiveError::UnsupportedCache),
            _ => return Err(DirectiveError::UnsupportedDirective),
        }
        Ok(())
    }

    /// Returns the content of the ConfigMap key that a `hosts` directive names as its file.
    fn hosts_file(&mut self, line: usize, path: Option<&str>) -> &'a str {
        let Some(path) = path else { return "" };
        if let Some((key, text)) = self.data.get_key_value(path.trim_prefix(MOUNT_DIR)) {
            self.hosts_keys.insert(key);
            return text;
        }
        // A relative path is usually a placeholder, since the zones can only follow a file name.
        if path.starts_with('/') {
            self.report(line, format!("{path} is not read: a hosts file must be a key of this ConfigMap"));
        }
        ""
    }

    /// Returns the problems, including the keys that nothing has read.
    pub(super) fn finish(mut self) -> Vec<String> {
        for key in self.data.keys() {
            let is_used = key.ends_with(".override")
                || key.ends_with(".server")
                || self.hosts_keys.contains(key.as_str());
            if !is_used {
                self.problems.push(format!("{key} is ignored: a key must end in .override or .server"));
            }
        }
        self.problems
    }
}

/// Returns the zones of a directive that restricts who gets answers, or that asks for encryption. Skipping it would
/// answer everybody, or send the queries in clear to other nameservers.
fn restricted_zones(directive: &Directive) -> Option<Vec<Name>> {
    let arguments = directive.arguments();
    let zones = match (directive.name(), &arguments[..]) {
        ("acl", zones) => zones,
        ("view", _) => &[],
        ("forward", [zone, servers @ ..]) if servers.iter().any(|server| server.starts_with("tls://")) => {
            std::slice::from_ref(zone)
        }
        _ => return None,
    };
    // If the zones are invalid, the restriction is taken to cover all names.
    Some(parse_zones(zones).unwrap_or_else(|_| vec![Name::root()]))
}
