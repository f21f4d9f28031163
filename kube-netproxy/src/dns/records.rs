//! The cluster's DNS records, and lookups in them.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;

use hickory_proto::rr::rdata::{A, AAAA, CNAME, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::{Resource, ResourceExt};

use super::Config;
use super::entry::{PtrTarget, ServiceDnsEntry, ServiceDnsTarget, SrvPort, SrvTarget};
use crate::Result;
use crate::compile::key;
use crate::limits::{LimitReporter, NamespaceShares, Rejection};
use crate::service_watcher::ServiceSink;

/// Version of the Kubernetes DNS specification, served as the `dns-version` TXT record.
const SPEC_VERSION: &str = "1.1.0";
/// The Service whose addresses are those of the cluster domain's nameserver.
const DNS_SERVICE: &str = "kube-system/kube-dns";
/// Maximum length of a CNAME chain of `ExternalName` Services.
const MAX_CNAME_CHAIN: usize = 8;
/// The most records in an answer. No message has room for as many, so the client still learns that it is truncated.
const MAX_ANSWERS: usize = 4096;

/// The timers of the SOA record, in seconds. Only secondary servers would read them, and there are none.
const SOA_REFRESH: i32 = 7200;
const SOA_RETRY: i32 = 1800;
const SOA_EXPIRE: i32 = 86_400;
/// The longest time for which a client may cache a negative response, in seconds.
const MAX_NEGATIVE_TTL: u32 = 30;

/// The result of looking up a name in the cluster's records.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Answer {
    /// The name is outside the cluster's zones; an upstream may know it.
    Foreign,
    /// The name does not exist (`NXDOMAIN`).
    NoName,
    /// The matching records; empty if the name exists but has none of the queried type (NODATA).
    Records {
        /// The answer section.
        answers: Vec<Record>,
        /// The additional section: addresses of the names in the answers.
        additionals: Vec<Record>,
    },
    /// The name is an alias (CNAME) of a name outside the cluster.
    Alias {
        /// The CNAME records.
        answers: Vec<Record>,
        /// The canonical name.
        target: Name,
    },
}

/// The cluster's DNS records, derived from Services and EndpointSlices. Objects are keyed by `namespace/name`.
#[derive(Debug, Clone)]
pub(super) struct Records {
    pub(super) domain: Name,
    ttl: u32,
    pub(super) serial: u32,
    services: HashMap<String, Service>,
    /// The EndpointSlices of each Service.
    slices: HashMap<String, BTreeMap<String, EndpointSlice>>,
    /// The Service of each EndpointSlice.
    slice_owners: HashMap<String, String>,
    /// The Services whose entries do not reflect their EndpointSlices yet.
    pub(super) outdated: BTreeSet<String>,
    pub(super) entries: HashMap<String, ServiceDnsEntry>,
    /// The number of entries in each namespace that has any.
    namespaces: HashMap<String, usize>,
    shares: NamespaceShares,
    reverse: HashMap<IpAddr, BTreeSet<PtrTarget>>,
}

impl Records {
    /// Creates an empty record set for the cluster domain.
    ///
    /// # Errors
    /// Returns [`crate::Error::Invalid`] if the cluster domain is invalid.
    pub(super) fn new(config: &Config) -> Result<Self> {
        Ok(Self {
            domain: config.domain()?,
            ttl: config.ttl,
            serial: 1,
            services: HashMap::new(),
            slices: HashMap::new(),
            slice_owners: HashMap::new(),
            outdated: BTreeSet::new(),
            entries: HashMap::new(),
            namespaces: HashMap::new(),
            shares: NamespaceShares::new(config.namespace_records),
            reverse: HashMap::new(),
        })
    }

    /// Adds or updates a Service.
    pub(super) fn set_service(&mut self, service: Service) {
        let name = key(&service.metadata);
        self.services.insert(name.clone(), service);
        self.refresh_with_displaced(&name);
    }

    /// Removes a Service, by `namespace/name`.
    pub(super) fn remove_service(&mut self, name: &str) {
        self.services.remove(name);
        self.refresh_with_displaced(name);
    }

    /// Rebuilds the entries of the Services with staged changes, each once however many of its slices changed.
    pub(super) fn refresh_outdated(&mut self) {
        while let Some(name) = self.outdated.pop_first() {
            self.refresh(&name);
        }
    }

    /// Adds or updates an EndpointSlice. It takes effect with [`Self::refresh_outdated`].
    pub(super) fn stage_slice(&mut self, slice: EndpointSlice) {
        let name = key(&slice.metadata);
        let namespace = slice.metadata.namespace.as_deref().unwrap_or_default();
        let service = slice.labels().get("kubernetes.io/service-name");
        let owner = service.map(|service| format!("{namespace}/{service}"));

        // The label can change, which moves the slice to another Service.
        if self.slice_owners.get(&name) != owner.as_ref() {
            self.stage_slice_removal(&name);
        }
        if let Some(owner) = owner {
            self.slice_owners.insert(name.clone(), owner.clone());
            self.slices.entry(owner.clone()).or_default().insert(name, slice);
            self.outdated.insert(owner);
        }
    }

    pub(super) fn stage_slice_removal(&mut self, name: &str) {
        let Some(owner) = self.slice_owners.remove(name) else { return };
        if let Some(slices) = self.slices.get_mut(&owner) {
            slices.remove(name);
            if slices.is_empty() {
                self.slices.remove(&owner);
            }
        }
        self.outdated.insert(owner);
    }

    fn refresh(&mut self, name: &str) {
        let service = self.services.get(name);
        let count =
            service.map_or(0, |service| ServiceDnsEntry::count_records(service, self.slices_of(name)));
        let displaced = self.shares.set(name, count);
        self.set_entry(name, self.build_entry(name));

        // A Service that fits again is counted anew, since its slices may have grown meanwhile.
        self.outdated.extend(displaced.iter().map(ToString::to_string));
    }

    /// Rebuilds a Service's entry at once. If that moves another Service into or out of the namespace's share,
    /// all outdated entries are rebuilt too; otherwise staged changes keep waiting for the next refresh.
    fn refresh_with_displaced(&mut self, name: &str) {
        let staged = self.outdated.len();
        self.refresh(name);

        // `refresh` marks the Services that it displaces as outdated.
        let has_displaced = self.outdated.len() > staged;
        if has_displaced {
            self.refresh_outdated();
        }
    }

    fn build_entry(&self, name: &str) -> Option<ServiceDnsEntry> {
        let service = self.services.get(name)?;
        if self.shares.is_refused(name) {
            return ServiceDnsEntry::reduced(service);
        }
        ServiceDnsEntry::new(service, self.slices_of(name))
    }

    fn slices_of(&self, service: &str) -> impl Iterator<Item = &EndpointSlice> + use<'_> {
        self.slices.get(service).into_iter().flat_map(BTreeMap::values)
    }

    /// Reports the Services beyond [`Config::namespace_records`].
    pub(super) fn report_oversized(&self, reporter: &mut LimitReporter) {
        for (name, count) in self.shares.refused() {
            reporter.report(name, || {
                let message = format!(
                    "its endpoints and ports have no DNS records: they multiply to {count}, and the Services of a \
                     namespace may have {} together",
                    self.shares.limit()
                );
                Some(Rejection { object: self.services.get(name)?.object_ref(&()), message })
            });
        }
    }

    /// Replaces a Service's DNS data and PTR records, and bumps the SOA serial if they changed.
    pub(super) fn set_entry(&mut self, name: &str, entry: Option<ServiceDnsEntry>) {
        let old = match &entry {
            Some(entry) => self.entries.insert(name.to_owned(), entry.clone()),
            None => self.entries.remove(name),
        };
        if old == entry {
            return;
        }
        self.serial = self.serial.wrapping_add(1);

        let (namespace, service) = name.split_once('/').unwrap_or_default();
        for (address, name) in old.iter().flat_map(|old| old.ptr_targets(namespace, service)) {
            if let Some(names) = self.reverse.get_mut(&address) {
                names.remove(&name);
                if names.is_empty() {
                    self.reverse.remove(&address);
                }
            }
        }
        for (address, name) in entry.iter().flat_map(|entry| entry.ptr_targets(namespace, service)) {
            self.reverse.entry(address).or_default().insert(name);
        }

        let count = self.namespaces.entry(namespace.to_owned()).or_default();
        if entry.is_some() {
            *count += 1;
        }
        if old.is_some() {
            *count = count.saturating_sub(1);
        }
        if *count == 0 {
            self.namespaces.remove(namespace);
        }
    }

    pub(super) fn has_service(&self, namespace: &str, name: &str) -> bool {
        self.entries.contains_key(&format!("{namespace}/{name}"))
    }

    /// Looks up the records of type `kind` for `name`, following CNAMEs within the cluster.
    pub(super) fn lookup(&self, name: &Name, kind: RecordType) -> Answer {
        let mut answers = Vec::new();
        let mut name = name.clone();
        for _ in 0..MAX_CNAME_CHAIN {
            match self.lookup_once(&name, kind) {
                Answer::Alias { answers: alias, target } => {
                    answers.extend(alias);
                    name = target;
                }
                Answer::Records { answers: more, additionals } => {
                    answers.extend(more);
                    return Answer::Records { answers, additionals };
                }
                Answer::Foreign => {
                    if answers.is_empty() {
                        return Answer::Foreign;
                    }
                    return Answer::Alias { answers, target: name };
                }
                Answer::NoName => {
                    if answers.is_empty() {
                        return Answer::NoName;
                    }
                    // The CNAME records that led here exist even though their target does not.
                    break;
                }
            }
        }
        Answer::Records { answers, additionals: vec![] }
    }

    fn lookup_once(&self, name: &Name, kind: RecordType) -> Answer {
        if !self.domain.zone_of(name) {
            return self.lookup_reverse(name, kind);
        }

        // Names are case-insensitive, and matched by their labels in front of the cluster domain.
        let depth = name.iter().len() - self.domain.iter().len();
        let labels: Vec<String> =
            name.iter().take(depth).map(|label| String::from_utf8_lossy(label).to_lowercase()).collect();
        let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
        match labels.as_slice() {
            [] => self.lookup_apex(name, kind),
            ["svc" | "pod" | "dns"] | [_, "pod"] => no_data(),
            ["ns", "dns"] => {
                let addresses = self.entries.get(DNS_SERVICE).map(ServiceDnsEntry::addresses);
                self.address_records(name, &addresses.unwrap_or_default(), kind)
            }
            ["dns-version"] if kind == RecordType::TXT => {
                let version = TXT::try_from(SPEC_VERSION.to_owned()).expect("the version is under 256 bytes");
                answer_with(vec![self.record(name, RData::TXT(version))])
            }
            ["dns-version"] => no_data(),
            [namespace, "svc"] if self.namespaces.contains_key(*namespace) => no_data(),
            [pod, _, "pod"] => self.lookup_pod(name, pod, kind),
            [below @ .., service, namespace, "svc"] => {
                match self.entries.get(&format!("{namespace}/{service}")) {
                    Some(entry) => self.lookup_service(name, below, entry, kind),
                    None => Answer::NoName,
                }
            }
            _ => Answer::NoName,
        }
    }

    fn lookup_apex(&self, name: &Name, kind: RecordType) -> Answer {
        match kind {
            RecordType::SOA => answer_with(vec![self.soa()]),
            RecordType::NS => {
                match Name::from_ascii("ns.dns").and_then(|ns| ns.append_domain(&self.domain)) {
                    Ok(ns) => answer_with(vec![self.record(name, RData::NS(NS(ns)))]),
                    Err(_) => no_data(),
                }
            }
            _ => no_data(),
        }
    }

    fn lookup_service(
        &self,
        name: &Name,
        subdomain: &[&str],
        entry: &ServiceDnsEntry,
        kind: RecordType,
    ) -> Answer {
        if let ServiceDnsTarget::ExternalName(target) = &entry.kind {
            return self.lookup_external_name(name, subdomain, target);
        }
        // A headless Service without ready endpoints has no name at all.
        if entry.kind == ServiceDnsTarget::Headless && entry.hosts.is_empty() {
            return Answer::NoName;
        }

        match subdomain {
            [] if kind == RecordType::SRV => {
                self.srv_records(name, name, entry, entry.ports.iter().map(SrvPort::target).collect())
            }
            [] => self.address_records(name, &entry.addresses(), kind),
            [port, protocol] => match (port.strip_prefix('_'), protocol.strip_prefix('_')) {
                (Some(port), Some(protocol)) => self.lookup_named_port(name, port, protocol, entry, kind),
                _ => Answer::NoName,
            },
            [label] => match (entry.hosts.get(*label), label.strip_prefix('_')) {
                (Some(_), _) if kind == RecordType::SRV => {
                    self.srv_records(name, &name.base_name(), entry, entry.ports_of(label).collect())
                }
                (Some(addresses), _) => self.address_records(name, addresses, kind),
                // `_protocol` is an empty non-terminal: it has no records, but names exist below it.
                (None, Some(protocol)) if entry.ports.iter().any(|port| port.protocol == protocol) => {
                    no_data()
                }
                _ => Answer::NoName,
            },
            _ => Answer::NoName,
        }
    }

    fn lookup_external_name(&self, name: &Name, subdomain: &[&str], target: &str) -> Answer {
        if !subdomain.is_empty() {
            return Answer::NoName;
        }
        let Ok(mut target) = Name::from_ascii(target) else { return Answer::NoName };
        target.set_fqdn(true);

        let alias = self.record(name, RData::CNAME(CNAME(target.clone())));
        Answer::Alias { answers: vec![alias], target }
    }

    fn lookup_named_port(
        &self,
        name: &Name,
        port: &str,
        protocol: &str,
        entry: &ServiceDnsEntry,
        kind: RecordType,
    ) -> Answer {
        let ports =
            entry.ports.iter().filter(|candidate| candidate.name == port && candidate.protocol == protocol);
        let targets: Vec<_> = ports.map(SrvPort::target).collect();
        if targets.is_empty() {
            return Answer::NoName;
        }

        if kind == RecordType::SRV {
            return self.srv_records(name, &name.base_name().base_name(), entry, targets);
        }
        let addresses: BTreeSet<_> =
            targets.iter().flat_map(|target| entry.addresses_of(target.host)).collect();
        let addresses: Vec<_> = addresses.into_iter().collect();
        self.address_records(name, &addresses, kind)
    }

    /// Builds an SRV record for each target, with their addresses as additional records.
    fn srv_records(
        &self,
        name: &Name,
        service: &Name,
        entry: &ServiceDnsEntry,
        targets: Vec<SrvTarget<'_>>,
    ) -> Answer {
        let mut answers = Vec::new();
        let mut additionals = Vec::new();
        let mut seen_hosts = HashSet::new();
        // As in CoreDNS, a port that is listed for two protocols counts twice, and has one record.
        let weight = u16::try_from(100 / targets.len().clamp(1, 100)).unwrap_or(1);

        let targets: BTreeSet<_> = targets.into_iter().collect();
        for SrvTarget { host, port } in targets.into_iter().take(MAX_ANSWERS) {
            let target = match host {
                Some(host) => service.prepend_label(host.as_bytes()),
                None => Ok(service.clone()),
            };
            // With the host's label, the name may be longer than DNS allows.
            let Ok(target) = target else { continue };

            if seen_hosts.insert(host) {
                for address in entry.addresses_of(host) {
                    additionals.push(self.record(&target, address_rdata(address)));
                }
            }
            answers.push(self.record(name, RData::SRV(SRV::new(0, weight, port, target))));
        }
        Answer::Records { answers, additionals }
    }

    /// Answers with the address that the first label spells with dashes, whether or not a pod has it.
    fn lookup_pod(&self, name: &Name, dashed: &str, kind: RecordType) -> Answer {
        let address = if let Ok(address) = dashed.replace('-', ".").parse() {
            IpAddr::V4(address)
        } else if let Ok(address) = dashed.replace('-', ":").parse() {
            IpAddr::V6(address)
        } else {
            return Answer::NoName;
        };
        self.address_records(name, &[address], kind)
    }

    fn address_records(&self, name: &Name, addresses: &[IpAddr], kind: RecordType) -> Answer {
        let addresses = addresses.iter().filter(|address| has_type(address, kind)).take(MAX_ANSWERS);
        answer_with(addresses.map(|address| self.record(name, address_rdata(*address))).collect())
    }

    fn lookup_reverse(&self, name: &Name, kind: RecordType) -> Answer {
        let address = name.parse_arpa_name().ok().filter(|net| net.prefix_len() == net.max_prefix_len());
        let Some(names) = address.and_then(|net| self.reverse.get(&net.addr())) else {
            return Answer::Foreign;
        };
        if kind != RecordType::PTR {
            return no_data();
        }

        // Fallback names are served only for an address that has no other.
        let has_stable_name = names.iter().any(|target| !target.is_fallback);
        let targets = names.iter().filter(|target| !(target.is_fallback && has_stable_name));
        let mut answers = Vec::new();
        for target in targets.take(MAX_ANSWERS) {
            if let Ok(relative) = Name::from_ascii(&target.name)
                && let Ok(absolute) = relative.append_domain(&self.domain)
            {
                answers.push(self.record(name, RData::PTR(PTR(absolute))));
            }
        }
        answer_with(answers)
    }

    /// Returns the SOA record sent with negative responses, which sets how long they may be cached.
    pub(super) fn soa(&self) -> Record {
        // The domain itself stands in for a name that would be too long.
        let server = self.domain.prepend_label("dns").and_then(|dns| dns.prepend_label("ns"));
        let server = server.unwrap_or_else(|_| self.domain.clone());
        let mailbox = self.domain.prepend_label("hostmaster").unwrap_or_else(|_| self.domain.clone());

        let ttl = self.ttl.min(MAX_NEGATIVE_TTL);
        let soa = SOA::new(server, mailbox, self.serial, SOA_REFRESH, SOA_RETRY, SOA_EXPIRE, ttl);
        Record::from_rdata(self.domain.clone(), ttl, RData::SOA(soa))
    }

    fn record(&self, name: &Name, data: RData) -> Record {
        Record::from_rdata(name.clone(), self.ttl, data)
    }
}

fn answer_with(answers: Vec<Record>) -> Answer {
    Answer::Records { answers, additionals: vec![] }
}

fn no_data() -> Answer {
    answer_with(vec![])
}

/// Whether a query for `kind` asks for `address`.
fn has_type(address: &IpAddr, kind: RecordType) -> bool {
    match kind {
        RecordType::A => address.is_ipv4(),
        RecordType::AAAA => address.is_ipv6(),
        RecordType::ANY => true,
        _ => false,
    }
}

pub(super) fn address_rdata(address: IpAddr) -> RData {
    match address {
        IpAddr::V4(address) => RData::A(A(address)),
        IpAddr::V6(address) => RData::AAAA(AAAA(address)),
    }
}

/// Changes of EndpointSlices take effect with [`Records::refresh_outdated`].
impl ServiceSink for Records {
    fn set_service(&mut self, service: Service) {
        Self::set_service(self, service);
    }

    fn remove_service(&mut self, name: &str) {
        Self::remove_service(self, name);
    }

    fn retain_services(&mut self, names: &BTreeSet<String>) {
        let stale: Vec<_> = self.services.keys().filter(|name| !names.contains(*name)).cloned().collect();
        for name in stale {
            self.remove_service(&name);
        }
    }

    fn set_slice(&mut self, slice: EndpointSlice) {
        self.stage_slice(slice);
    }

    fn remove_slice(&mut self, name: &str) {
        self.stage_slice_removal(name);
    }

    fn retain_slices(&mut self, names: &BTreeSet<String>) {
        let stale: Vec<_> = self.slice_owners.keys().filter(|name| !names.contains(*name)).cloned().collect();
        for name in stale {
            self.stage_slice_removal(&name);
        }
    }
}

#[cfg(test)]
mod tests;
