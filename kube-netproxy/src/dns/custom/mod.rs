//! The subset of CoreDNS's Corefile that the ConfigMap `coredns-custom` may use, as on k3s and AKS.
//!
//! A key `*.override` holds directives for the default server block, and a key `*.server` holds whole server
//! blocks. Whatever their order in the file, `rewrite` applies first, then `hosts`, the cluster's records and
//! `forward`. Nothing here reads a file of the node.

mod block;
mod error;
mod forward;
mod hosts;
mod rewrite;
mod syntax;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::sync::Arc;

use hickory_proto::rr::Name;

use super::config_map::ConfigMapData;
use block::BlockParser;
pub(super) use block::ServerBlock;
use error::DirectiveError;
pub(super) use forward::ForwardRule;
pub(super) use hosts::HostsAnswer;
use syntax::Directive;

/// The server blocks of `coredns-custom`.
#[derive(Debug, Default)]
pub(super) struct CustomRules {
    /// The blocks of `*.server` keys by zone, most specific zone first.
    zones: Vec<(Name, Arc<ServerBlock>)>,
    default: ServerBlock,
}

impl CustomRules {
    /// Parses the ConfigMap's data. Also returns a message for everything that has no effect.
    pub(super) fn parse(data: &ConfigMapData, cluster_domain: &Name) -> (Self, Vec<String>) {
        let mut rules = Self::default();
        let mut parser = BlockParser::new(data);
        for (key, text) in data {
            parser.key = key;
            match (key.rsplit_once('.').map(|(_, extension)| extension), syntax::parse(text)) {
                (Some("override"), Ok(directives)) => parser.extend(&mut rules.default, &directives),
                (Some("server"), Ok(blocks)) => {
                    for block in &blocks {
                        rules.add_server(block, cluster_domain, &mut parser);
                    }
                }
                (Some("override" | "server"), Err(error)) => {
                    parser.report(error.line, format!("the key is ignored: {}", error.kind));
                }
                _ => {}
            }
        }
        rules.zones.sort_by_key(|(zone, _)| Reverse(zone.num_labels()));
        (rules, parser.finish())
    }

    fn add_server(&mut self, server: &Directive, cluster_domain: &Name, parser: &mut BlockParser<'_>) {
        let zones = match self.parse_zones(server, cluster_domain) {
            Ok(zones) => zones,
            Err(cause) => return parser.report(server.line, format!("the server block is ignored: {cause}")),
        };
        let mut block = ServerBlock::for_zones(&zones, cluster_domain);
        parser.extend(&mut block, &server.block);
        let block = Arc::new(block);
        self.zones.extend(zones.into_iter().map(|zone| (zone, block.clone())));
    }

    fn parse_zones(&self, server: &Directive, cluster_domain: &Name) -> Result<Vec<Name>, DirectiveError> {
        if server.block.is_empty() {
            return Err(DirectiveError::Usage("ZONE { DIRECTIVES }"));
        }

        let addresses =
            server.words.iter().flat_map(|word| word.split(',')).filter(|address| !address.is_empty());
        addresses.map(|address| self.parse_server_zone(address, cluster_domain)).collect()
    }

    /// Parses one address of a server block, such as `dns://example.test:53`.
    fn parse_server_zone(&self, address: &str, cluster_domain: &Name) -> Result<Name, DirectiveError> {
        let address = address.trim_prefix("dns://");
        let Ok(zone) = parse_name(address.trim_suffix(":53")) else {
            return Err(DirectiveError::InvalidZone(address.to_owned()));
        };

        if zone.is_root() || zone == *cluster_domain {
            return Err(DirectiveError::DefaultZone(Box::new(zone)));
        }
        if self.zones.iter().any(|(other, _)| *other == zone) {
            return Err(DirectiveError::DuplicateZone(Box::new(zone)));
        }
        Ok(zone)
    }

    /// Returns the block that serves `name`.
    pub(super) fn block(&self, name: &Name) -> &ServerBlock {
        self.zones.iter().find(|(zone, _)| zone.zone_of(name)).map_or(&self.default, |(_, block)| &**block)
    }
}

/// Parses a domain name, in lower case and fully qualified.
fn parse_name(text: &str) -> Result<Name, DirectiveError> {
    let is_plain = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    let parsed = if text == "." { Ok(Name::root()) } else { Name::from_ascii(text) };
    let mut name = match parsed {
        Ok(name) if is_plain => name,
        _ => return Err(DirectiveError::InvalidName(text.to_owned())),
    };
    name.set_fqdn(true);
    Ok(name.to_lowercase())
}

/// Parses a list of zones. An empty list stands for all names.
fn parse_zones(words: &[&str]) -> Result<Vec<Name>, DirectiveError> {
    if words.is_empty() {
        Ok(vec![Name::root()])
    } else {
        words.iter().map(|word| parse_name(word)).collect()
    }
}

fn is_in_zones(zones: &[Name], name: &Name) -> bool {
    zones.iter().any(|zone| zone.zone_of(name))
}
