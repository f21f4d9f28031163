//! Parses what firewalld's zones allow, from the output of `firewall-cmd`. What it does not understand allows nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::network::family::IpFamily;
use crate::network::firewall::ports::{PortRange, parse_protocol};

pub(super) const TRUSTED_ZONE: &str = "trusted";

/// The packets that a zone or a rich rule applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::network::firewall) enum Origin {
    Any,
    Network(IpNet),
    /// An interface's name, or a prefix followed by a wildcard.
    Interface(String),
}

/// The traffic that the administrator allows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::network::firewall) struct ZoneRules {
    /// The origins that may reach everything.
    pub(in crate::network::firewall) trusted: Vec<Origin>,
    /// The host's ports that are open to an interface without a zone.
    pub(in crate::network::firewall) open_ports: Vec<(Origin, PortRange)>,
}

type Services = BTreeMap<String, Section>;

impl ZoneRules {
    /// Returns `None` if the default zone accepts everything, or if the administrator has given the pods'
    /// interfaces another zone than `trusted`.
    pub(super) fn new(zones: &[Section], default: &str, services: &Services, prefix: &str) -> Option<Self> {
        let pod_interfaces = format!("{prefix}+");
        let mut rules = Self::default();

        for zone in zones {
            let has_pods = zone.words("interfaces").any(|name| name == pod_interfaces);
            let accepts = zone.words("target").eq(["ACCEPT"]);
            if (has_pods && zone.name != TRUSTED_ZONE) || (accepts && zone.name == default) {
                return None;
            }

            let mut origins: Vec<_> =
                zone.words("sources").filter_map(network).map(Origin::Network).collect();
            if accepts {
                let interfaces = zone.words("interfaces").filter(|name| *name != pod_interfaces);
                rules.trusted.extend(interfaces.map(|name| Origin::Interface(name.to_owned())));
                rules.trusted.extend(origins);
                continue;
            }
            if zone.name == default {
                origins = vec![Origin::Any];
            }
            for origin in origins {
                rules.add_zone(zone, &origin, services);
            }
        }
        Some(rules)
    }

    fn add_zone(&mut self, zone: &Section, origin: &Origin, services: &Services) {
        self.open(origin, zone.ports(services));

        for rule in zone.rich_rules.iter().filter_map(|rule| RichRule::parse(rule)) {
            let Some(origin) = rule.origin_within(origin) else { continue };
            match rule.opens {
                Some(opens) => self.open(&origin, opens.ports(services)),
                None => self.trusted.push(origin),
            }
        }
    }

    fn open(&mut self, origin: &Origin, ranges: Vec<PortRange>) {
        self.open_ports.extend(ranges.into_iter().map(|range| (origin.clone(), range)));
    }
}

/// Returns the default zone, and those that have an interface or a source.
pub(super) fn relevant(listing: &str, default: &str) -> Vec<Section> {
    let mut zones = Section::parse_all(listing);
    zones.retain(|zone| {
        zone.name == default || zone.words("interfaces").chain(zone.words("sources")).count() > 0
    });
    zones
}

/// A zone or a service: a heading, followed by indented lines of the form `key: words`.
#[derive(Clone, Debug, Default)]
pub(super) struct Section {
    name: String,
    fields: BTreeMap<String, String>,
    rich_rules: Vec<String>,
}

impl Section {
    pub(super) fn parse_all(listing: &str) -> Vec<Self> {
        let mut sections: Vec<Self> = Vec::new();
        for line in listing.lines() {
            let Some(first_word) = line.split_whitespace().next() else { continue };
            let is_heading = !line.starts_with(char::is_whitespace);
            if is_heading {
                sections.push(Self { name: first_word.to_owned(), ..Self::default() });
                continue;
            }

            let Some(section) = sections.last_mut() else { continue };
            if first_word == "rule" {
                section.rich_rules.push(line.trim().to_owned());
            } else if let Some((key, words)) = line.trim().split_once(':') {
                section.fields.insert(key.to_owned(), words.to_owned());
            }
        }
        sections
    }

    /// Returns the services that the section and its rich rules name.
    pub(super) fn service_names(&self) -> Vec<String> {
        let mut names: Vec<_> = self.own_services().map(str::to_owned).collect();
        for opens in self.rich_rules.iter().filter_map(|rule| RichRule::parse(rule)?.opens) {
            names.extend(opens.service_names());
        }
        names
    }

    fn with_field(key: &str, words: String) -> Self {
        Self { fields: [(key.to_owned(), words)].into(), ..Self::default() }
    }

    fn words(&self, key: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.fields.get(key).into_iter().flat_map(|words| words.split_whitespace())
    }

    fn own_services(&self) -> impl Iterator<Item = &str> {
        self.words("services").chain(self.words("includes"))
    }

    /// Returns the section's ports, with those of its services and of the services that these include.
    fn ports(&self, services: &Services) -> Vec<PortRange> {
        let mut ports = Vec::new();
        let mut seen = BTreeSet::new();
        let mut pending = vec![self];
        while let Some(section) = pending.pop() {
            ports.extend(section.words("ports").filter_map(port_range));

            // Each service is visited once, so that services which include each other do not loop.
            for name in section.own_services() {
                let is_new = seen.insert(name);
                if is_new && let Some(service) = services.get(name) {
                    pending.push(service);
                }
            }
        }
        ports
    }
}

/// A rich rule that accepts a source, a port or a service.
#[derive(Debug, Default)]
struct RichRule {
    source: Option<IpNet>,
    /// The port or the service, or `None` for all traffic.
    opens: Option<Section>,
}

impl RichRule {
    fn parse(text: &str) -> Option<Self> {
        let text = text.replace('"', "").replace('=', " ");
        let words: Vec<_> = text.strip_circumfix("rule", "accept")?.split_whitespace().collect();

        let mut rule = Self::default();
        let mut rest = &words[..];
        loop {
            rest = match rest {
                [] => return Some(rule),
                ["priority", _, rest @ ..] => rest,
                ["family", family, rest @ ..] => {
                    let family = if *family == "ipv6" { IpFamily::V6 } else { IpFamily::V4 };
                    rule.source = Some(family.default_route());
                    rest
                }
                ["source", "address", address, rest @ ..] => {
                    rule.source = Some(network(address)?);
                    rest
                }
                ["port", "port", ports, "protocol", protocol, rest @ ..] => {
                    rule.opens = Some(Section::with_field("ports", format!("{ports}/{protocol}")));
                    rest
                }
                ["service", "name", name, rest @ ..] => {
                    rule.opens = Some(Section::with_field("services", (*name).to_owned()));
                    rest
                }
                _ => return None,
            };
        }
    }

    /// Returns the part of a zone's origin that the rule applies to, or `None` if they are disjoint.
    fn origin_within(&self, zone: &Origin) -> Option<Origin> {
        let Some(source) = self.source else { return Some(zone.clone()) };
        let Origin::Network(network) = zone else { return Some(Origin::Network(source)) };

        // Two CIDRs overlap only if one contains the other, and then the smaller one is their intersection.
        if source.contains(network) {
            Some(Origin::Network(*network))
        } else if network.contains(&source) {
            Some(Origin::Network(source))
        } else {
            None
        }
    }
}

fn network(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

/// Parses `80/tcp` or `8000-8010/tcp`.
fn port_range(text: &str) -> Option<PortRange> {
    let (ports, protocol) = text.split_once('/')?;
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    Some(PortRange { protocol: parse_protocol(protocol)?, ports: first.parse().ok()?..=last.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ZONES: &str = r#"docker (active)
  target: ACCEPT
  interfaces: docker0

home
  target: default
  ports: 1/tcp

public (default, active)
  target: default
  services: remote
  ports: 8000-8010/udp
  rich rules:
	rule family="ipv4" source address="10.244.0.0/16" port port="5432" protocol="tcp" accept
	rule family="ipv4" source NOT address="10.244.0.0/16" port port="2" protocol="tcp" accept
	rule family="ipv4" source address="10.244.0.0/16" port port="3" protocol="tcp" reject
	rule family="ipv4" source address="192.0.2.7" accept

trusted (active)
  target: ACCEPT
  interfaces: kube+
  sources: 2001:db8::/64
"#;
    const SERVICES: &str = "remote\n  ports: \n  includes: ssh\nssh\n  ports: 22/tcp\n  includes: remote\n";

    fn read(listing: &str, default: &str) -> Option<ZoneRules> {
        let services = Section::parse_all(SERVICES).into_iter().map(|it| (it.name.clone(), it)).collect();
        ZoneRules::new(&relevant(listing, default), default, &services, "kube")
    }

    #[test]
    fn firewalld_zones_keep_what_they_allow() {
        let from = |text| Origin::Network(network(text).unwrap());
        let ports = |text| port_range(text).unwrap();
        let expected = ZoneRules {
            trusted: vec![Origin::Interface("docker0".to_owned()), from("192.0.2.7"), from("2001:db8::/64")],
            open_ports: vec![
                (Origin::Any, ports("8000-8010/udp")),
                (Origin::Any, ports("22/tcp")),
                (from("10.244.0.0/16"), ports("5432/tcp")),
            ],
        };
        assert_eq!(read(ZONES, "public"), Some(expected));
    }

    #[test]
    fn firewalld_is_not_restricted_if_it_accepts_by_default_or_has_a_zone_for_pods() {
        assert_eq!(read(ZONES, "trusted"), None);
        assert_eq!(read(&ZONES.replace("trusted", "pods"), "public"), None);
    }
}
