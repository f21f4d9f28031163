//! The `forward` directive.

use std::net::SocketAddr;

use hickory_proto::rr::Name;

use super::error::DirectiveError;
use super::syntax::Directive;
use super::{is_in_zones, parse_name, parse_zones};
use crate::dns::config_map::parse_nameserver;

/// The nameservers for a zone.
#[derive(Debug)]
pub(in crate::dns) struct ForwardRule {
    /// Distinguishes this rule's cached responses from those of other rules.
    pub(in crate::dns) id: usize,
    /// The number of labels of the zone. A stub domain with more takes precedence.
    pub(in crate::dns) zone_labels: u8,
    pub(in crate::dns) servers: Vec<SocketAddr>,
    /// Whether the default upstreams follow `servers`, because the directive names `/etc/resolv.conf`.
    pub(in crate::dns) uses_default_upstreams: bool,
    pub(in crate::dns) force_tcp: bool,
    zone: Name,
    except: Vec<Name>,
}

impl ForwardRule {
    pub(super) fn parse(directive: &Directive, id: usize, block_labels: u8) -> Result<Self, DirectiveError> {
        let arguments = directive.arguments();
        let [zone, _, ..] = arguments[..] else { return Err(DirectiveError::Usage("ZONE NAMESERVER...")) };
        let zone = parse_name(zone)?;
        let mut rule = Self {
            id,
            zone_labels: zone.num_labels().max(block_labels),
            servers: Vec::new(),
            uses_default_upstreams: false,
            force_tcp: false,
            zone,
            except: Vec::new(),
        };

        for server in arguments.into_iter().skip(1) {
            match server.trim_prefix("dns://") {
                "/etc/resolv.conf" => rule.uses_default_upstreams = true,
                address => rule.servers.push(parse_nameserver(address)?),
            }
        }
        for option in &directive.block {
            rule.set(option)?;
        }
        Ok(rule)
    }

    fn set(&mut self, option: &Directive) -> Result<(), DirectiveError> {
        match (option.name(), &option.arguments()[..]) {
            ("except", zones @ [_, ..]) => self.except.extend(parse_zones(zones)?),
            ("force_tcp", []) => self.force_tcp = true,
            // These only tune how one of the equivalent servers is reached.
            ("policy" | "prefer_udp" | "max_fails" | "max_concurrent" | "health_check" | "expire", _) => {}
            (other, _) => return Err(DirectiveError::UnsupportedOption(other.to_owned())),
        }
        Ok(())
    }

    pub(super) fn matches(&self, name: &Name) -> bool {
        self.zone.zone_of(name) && !is_in_zones(&self.except, name)
    }
}
