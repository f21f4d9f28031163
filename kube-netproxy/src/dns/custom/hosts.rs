//! The `hosts` directive.

use std::collections::HashMap;
use std::net::IpAddr;

use hickory_proto::op::Query;
use hickory_proto::rr::rdata::PTR;
use hickory_proto::rr::{Name, RData, Record};

use super::error::DirectiveError;
use super::syntax::Directive;
use super::{is_in_zones, parse_name, parse_zones};
use crate::dns::records::address_rdata;

/// The default and maximum TTL in seconds, since CoreDNS's cache would lower a longer one.
const MAX_TTL: u32 = 30;

/// Fixed addresses for names, and the reverse.
#[derive(Debug)]
pub(super) struct Hosts {
    zones: Vec<Name>,
    /// The zones in which an unknown name is left to the next directive.
    fallthrough: Vec<Name>,
    ttl: u32,
    records: HashMap<Name, Vec<RData>>,
}

/// The result of a `hosts` directive for a query that does not fall through.
#[derive(Debug, PartialEq)]
pub(in crate::dns) enum HostsAnswer {
    /// The records of the queried type, if any, of a listed name.
    Records(Vec<Record>),
    /// The name is not listed. The response is `SERVFAIL`, as there is no SOA record for `NXDOMAIN`.
    Unlisted,
}

impl Hosts {
    /// Parses the directive, given the content of the file that it names.
    pub(super) fn parse(directive: &Directive, file: &str) -> Result<Self, DirectiveError> {
        let zones = parse_zones(directive.arguments().get(1..).unwrap_or_default())?;
        let mut hosts = Self { zones, fallthrough: Vec::new(), ttl: MAX_TTL, records: HashMap::new() };
        for line in file.lines().filter_map(|line| line.split('#').next()) {
            if let [address, names @ ..] = &line.split_whitespace().collect::<Vec<_>>()[..] {
                hosts.add(address, names)?;
            }
        }

        let mut has_reverse = true;
        for line in &directive.block {
            match (line.name(), &line.arguments()[..]) {
                ("fallthrough", zones) => hosts.fallthrough = parse_zones(zones)?,
                ("ttl", [seconds]) => {
                    hosts.ttl = MAX_TTL.min(seconds.parse().map_err(DirectiveError::InvalidTtl)?);
                }
                ("no_reverse", []) => has_reverse = false,
                ("reload", [_]) => {}
                (address, names) => hosts.add(address, names)?,
            }
        }

        // `no_reverse` also applies to the entries before it.
        if !has_reverse {
            hosts.records.retain(|_, data| !matches!(data[..], [RData::PTR(_), ..]));
        }
        Ok(hosts)
    }

    fn add(&mut self, address: &str, names: &[&str]) -> Result<(), DirectiveError> {
        let address: IpAddr =
            address.parse().map_err(|_| DirectiveError::InvalidAddress(address.to_owned()))?;
        for name in names {
            let name = parse_name(name)?;
            if is_in_zones(&self.zones, &name) {
                self.records.entry(address.into()).or_default().push(RData::PTR(PTR(name.clone())));
                self.records.entry(name).or_default().push(address_rdata(address));
            }
        }
        Ok(())
    }

    /// Returns `None` if the query falls through.
    pub(super) fn lookup(&self, query: &Query) -> Option<HostsAnswer> {
        let name = &query.name;
        let Some(all) = self.records.get(name) else {
            let is_final = is_in_zones(&self.zones, name) && !is_in_zones(&self.fallthrough, name);
            return if is_final { Some(HostsAnswer::Unlisted) } else { None };
        };
        let matching = all.iter().filter(|data| data.record_type() == query.query_type);
        let records = matching.map(|data| Record::from_rdata(name.clone(), self.ttl, data.clone()));
        Some(HostsAnswer::Records(records.collect()))
    }
}
