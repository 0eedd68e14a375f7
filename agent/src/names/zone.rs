//! The names that an agent knows, and the answers that follow from them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use hickory_server::proto::op::{Message, OpCode, Query, ResponseCode};
use hickory_server::proto::rr::rdata::{SOA, SRV};
use hickory_server::proto::rr::{Name, RData, Record, RecordType};
use prost::Message as _;
use proto::holdfast::agent::{NamedInstance, NamesUpdate, ResolvedHost, ServiceNames, StoredNames};

const DOMAIN: &str = "holdfast";
/// Seconds for which a client may cache a record. It may not cache the absence of one.
const TTL: u32 = 1;

/// The meaning of a name in the zone.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Subject {
    /// The zone's own name.
    Apex,
    /// A name that no service can have.
    Invalid,
    Service(Selection),
}

/// The instances of a service that a name stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Instances {
    Ready,
    All,
    Primary,
    One(u32),
}

/// A name of the form `[[_PORT.]_tcp.][INSTANCE.|primary.|all.]SERVICE.holdfast`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Selection {
    pub(super) service: String,
    instances: Instances,
    has_protocol: bool,
    port: Option<String>,
}

impl Subject {
    /// Returns `None` for a name outside the zone.
    pub(super) fn of(name: &Name) -> Option<Self> {
        let labels = name.iter().rev().map(|it| String::from_utf8_lossy(it).to_ascii_lowercase());
        let mut labels = labels.peekable();
        labels.next().filter(|label| label == DOMAIN)?;
        let Some(service) = labels.next() else { return Some(Self::Apex) };
        let index = labels.peek().and_then(|label| {
            let digits = label.strip_prefix(service.as_str())?.strip_prefix('-')?;
            digits.parse().ok().filter(|index: &u32| index.to_string() == digits)
        });
        let selected = match labels.peek().map(String::as_str) {
            Some("all") => Some(Instances::All),
            Some("primary") => Some(Instances::Primary),
            _ => index.map(Instances::One),
        };
        labels.next_if(|_| selected.is_some());
        let instances = selected.unwrap_or(Instances::Ready);
        let has_protocol = labels.next_if(|it| it == "_tcp" || it == "_udp").is_some();
        let port = labels.next_if(|it| has_protocol && it.starts_with('_'));
        let port = port.map(|label| label[1..].to_owned());
        Some(match labels.next() {
            None => Self::Service(Selection { service, instances, has_protocol, port }),
            Some(_) => Self::Invalid,
        })
    }
}

/// Splits a name of the form `[….]SERVICE.holdfast.DOMAIN` into the service and the domain.
pub(super) fn searched_service(name: &Name) -> Option<(String, String)> {
    let name = name.to_ascii().to_ascii_lowercase();
    let (own, domain) = name.split_once(&format!(".{DOMAIN}."))?;
    Some((own.rsplit('.').next()?.to_owned(), domain.trim_end_matches('.').to_owned()))
}

/// The known services. The leader limits their number.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Zone {
    pub(super) services: BTreeMap<String, BTreeMap<u32, NamedInstance>>,
    /// The last known addresses of agents that advertise a host name.
    pub(super) hosts: BTreeMap<String, Vec<IpAddr>>,
}

/// Returns the hosts of instances, other than IP addresses.
pub(super) fn host_names<'a>(all: impl Iterator<Item = &'a NamedInstance>) -> BTreeSet<String> {
    all.filter(|it| it.host.parse::<IpAddr>().is_err()).map(|it| it.host.clone()).collect()
}

/// Returns a response without records.
pub(super) fn empty(code: ResponseCode) -> Message {
    Message::error_msg(0, OpCode::Query, code)
}

fn name(labels: &[&str]) -> Option<Name> {
    Name::from_labels(labels.iter().chain(&[DOMAIN]).map(|label| label.as_bytes())).ok()
}

fn start_of_authority() -> Option<Record> {
    let data = SOA::new(name(&[])?, name(&["hostmaster"])?, 1, 3_600, 600, 86_400, 0);
    Some(Record::from_rdata(name(&[])?, 0, RData::SOA(data)))
}

fn address_record(name: &Name, address: IpAddr) -> Record {
    Record::from_rdata(name.clone(), TTL, RData::from(address))
}

impl Zone {
    pub(super) fn apply(&mut self, update: NamesUpdate) {
        for service in &update.dropped {
            self.services.remove(service);
        }
        for ServiceNames { name, is_complete, instances, removed } in update.changed {
            let known = self.services.entry(name).or_default();
            if is_complete {
                known.clear();
            }
            for index in &removed {
                known.remove(index);
            }
            known.extend(instances.into_iter().map(|it| (it.index, it)));
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let services = self.services.iter().map(|(name, instances)| ServiceNames {
            name: name.clone(),
            instances: instances.values().cloned().collect(),
            ..ServiceNames::default()
        });
        let hosts = self.hosts.iter().map(|(name, addresses)| ResolvedHost {
            name: name.clone(),
            addresses: addresses.iter().map(ToString::to_string).collect(),
        });
        StoredNames { services: services.collect(), hosts: hosts.collect() }.encode_to_vec()
    }

    /// Returns an empty zone for damaged bytes, since the leader has all names.
    pub(super) fn decode(bytes: &[u8]) -> Self {
        let StoredNames { services, hosts } = StoredNames::decode(bytes).unwrap_or_default();
        let hosts = hosts.into_iter().map(|ResolvedHost { name, addresses }| {
            (name, addresses.iter().filter_map(|it| it.parse().ok()).collect())
        });
        let mut zone = Self { hosts: hosts.collect(), ..Self::default() };
        zone.apply(NamesUpdate { changed: services, ..NamesUpdate::default() });
        zone
    }

    fn select(&self, selection: &Selection) -> Vec<&NamedInstance> {
        let Some(all) = self.services.get(&selection.service) else { return Vec::new() };
        let mut selected: Vec<_> = match selection.instances {
            Instances::One(index) => all.get(&index).into_iter().collect(),
            Instances::Ready => all.values().filter(|it| it.is_ready).collect(),
            Instances::All => all.values().collect(),
            Instances::Primary => all.values().filter(|it| it.is_primary).collect(),
        };
        if let Some(port) = &selection.port {
            selected.retain(|instance| instance.ports.iter().any(|it| it.name == *port));
        }
        selected
    }

    /// Returns whether a name stands for at least one known instance.
    pub(super) fn has(&self, selection: &Selection) -> bool {
        !self.select(selection).is_empty()
    }

    fn addresses(&self, instance: &NamedInstance) -> Vec<IpAddr> {
        let resolved = |_| self.hosts.get(&instance.host).cloned().unwrap_or_default();
        instance.host.parse().map_or_else(resolved, |address| vec![address])
    }

    /// Answers a query. Unless the leader has just confirmed the zone, an unknown name may exist,
    /// and gets a temporary failure.
    pub(super) fn answer(&self, query: &Query, subject: &Subject, is_confirmed: bool) -> Message {
        let mut response = empty(ResponseCode::NoError);
        match subject {
            Subject::Apex => {
                let is_asked = query.query_type() == RecordType::SOA;
                response.answers.extend(start_of_authority().filter(|_| is_asked));
            }
            Subject::Invalid => response = empty(ResponseCode::NXDomain),
            Subject::Service(selection) => {
                let instances = self.select(selection);
                // NXDOMAIN for a service without ready instances would deny their own names too.
                let exists = self.services.contains_key(&selection.service)
                    && !matches!(selection.instances, Instances::One(_))
                    && selection.port.is_none();
                let known = instances.iter().filter(|it| !self.addresses(it).is_empty()).count();
                // A database that counts its members must not get a part of the list.
                if known > 0 && (selection.instances != Instances::All || known == instances.len())
                {
                    self.add_records(&mut response, query, selection, &instances);
                } else if !is_confirmed || !instances.is_empty() {
                    return empty(ResponseCode::ServFail);
                } else if !exists {
                    response = empty(ResponseCode::NXDomain);
                }
            }
        }
        response.metadata.authoritative = true;
        if response.answers.is_empty() {
            response.authorities.extend(start_of_authority());
        }
        response
    }

    fn add_records(
        &self,
        response: &mut Message,
        query: &Query,
        Selection { service, has_protocol, port, .. }: &Selection,
        instances: &[&NamedInstance],
    ) {
        let kind = query.query_type();
        if kind != RecordType::SRV && !has_protocol {
            let all: BTreeSet<_> = instances.iter().flat_map(|it| self.addresses(it)).collect();
            let all = all.into_iter().map(|address| address_record(query.name(), address));
            response.answers.extend(all.filter(|it| kind.is_any() || kind == it.record_type()));
        }
        if kind != RecordType::SRV || *has_protocol && port.is_none() {
            return;
        }
        for instance in instances {
            let label = format!("{service}-{}", instance.index);
            let Some(target) = name(&[&label, service]) else { continue };
            let ports = instance.ports.iter();
            let ports = ports.filter(|it| port.as_ref().is_none_or(|name| *name == it.name));
            for number in ports.filter_map(|it| u16::try_from(it.number).ok()) {
                let data = RData::SRV(SRV::new(0, 1, number, target.clone()));
                response.answers.push(Record::from_rdata(query.name().clone(), TTL, data));
            }
            let addresses = self.addresses(instance).into_iter();
            response.additionals.extend(addresses.map(|it| address_record(&target, it)));
        }
    }
}
