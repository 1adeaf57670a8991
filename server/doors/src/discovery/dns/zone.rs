//! Answers DNS questions from the registered services. Has no side effects.

use super::names::{self, NameMeaning, ServiceName};
use super::records;
use crate::discovery::filter::{Filter, WantedHealth};
use crate::discovery::leader::{AGE_MAX, leader_address};
use crate::discovery::roster::{Instances, Roster};
use crate::discovery::table::InstanceEntry;
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::rdata::{CNAME, HINFO, NS, SOA, SRV};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use oarlock_base::config::Dns;
use rand::Rng;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// TTL of the zone's own records in seconds.
const APEX_TTL: u32 = 3600;
/// The label `leader` as it is encoded in a query.
const LEADER_LABEL: &[u8] = b"\x06leader";

/// The answer to a question.
#[derive(Debug, Default)]
pub struct DnsAnswer {
    /// Response code.
    pub code: ResponseCode,
    /// Records that answer the question.
    pub answers: Vec<Record>,
    /// SOA record if there are no answers. It says for how long a client may cache that.
    pub authorities: Vec<Record>,
    /// Addresses that clients need next, such as those of SRV targets.
    pub additionals: Vec<Record>,
    /// True if the answers are a random selection from more records. Some of them can then be left out.
    pub is_choice: bool,
}

/// The DNS zone of the registry.
pub struct Zone {
    domain: Name,
    options: Dns,
    /// Known addresses of this server.
    servers: Vec<IpAddr>,
}

/// The registered services at one revision.
pub struct RegisteredServices<'r> {
    /// Returns the instances of a service.
    pub of: &'r dyn Fn(&str) -> Arc<Instances>,
    /// Revision of the registry. Its low 32 bits are the zone's serial number.
    pub revision: u64,
    /// Upper limit of the age of that revision.
    pub age: Duration,
    /// Value of the leader, if the question is for an election that has one.
    pub leader: Option<&'r [u8]>,
}

impl Zone {
    /// Creates a zone, with the addresses of this server.
    pub fn new(options: Dns, servers: Vec<IpAddr>) -> Self {
        Self { domain: options.domain.clone(), options, servers }
    }

    /// Returns the election whose leader a query asks for, if it asks for one.
    pub fn election_in(&self, packet: &[u8]) -> Option<String> {
        // Most queries are for services. This test keeps them from being decoded twice.
        if !packet.windows(LEADER_LABEL.len()).any(|label| label.eq_ignore_ascii_case(LEADER_LABEL)) {
            return None;
        }
        let message = Message::from_vec(packet).ok()?;
        let meaning = names::name_meaning(message.queries.first()?.name(), &self.domain)?;
        if let NameMeaning::Leader { election } = meaning { Some(election) } else { None }
    }

    /// Answers a question.
    pub fn answer(
        &self,
        asked: &Query,
        registered: &RegisteredServices<'_>,
        chance: &mut impl Rng,
    ) -> DnsAnswer {
        let foreign = !matches!(asked.query_class(), DNSClass::IN | DNSClass::ANY);
        let Some(place) = names::name_meaning(asked.name(), &self.domain).filter(|_| !foreign) else {
            return DnsAnswer { code: ResponseCode::Refused, ..DnsAnswer::default() };
        };
        let failure = DnsAnswer { code: ResponseCode::ServFail, ..DnsAnswer::default() };
        if self.options.age_max.is_some_and(|limit| registered.age > limit) {
            return failure;
        }

        let found = match &place {
            NameMeaning::Nothing => None,
            NameMeaning::EmptyNonTerminal => Some(DnsAnswer::default()),
            NameMeaning::Apex => Some(self.apex(asked, registered.revision)),
            NameMeaning::Server => {
                let own = self.servers.iter().map(|ip| records::address(*ip));
                Some(DnsAnswer {
                    answers: self.matching(asked, own.collect(), APEX_TTL),
                    ..DnsAnswer::default()
                })
            }
            NameMeaning::ServiceNonTerminal { service } => {
                let living = !(registered.of)(service).is_empty();
                living.then(DnsAnswer::default)
            }
            NameMeaning::Service(name) => self.service(asked, name, &(registered.of)(&name.service), chance),
            NameMeaning::Ports(name) => self.ports(asked, name, &(registered.of)(&name.service), chance),
            NameMeaning::Instance { service, instance } => {
                (registered.of)(service).get(instance).map(|entry| self.instance(asked, service, entry))
            }
            NameMeaning::Leader { .. } => registered.leader.map(|value| self.leader(asked, value)),
        };

        // Resolvers believe NXDOMAIN, and ask no other member. But the name may be newer than this member's data. A
        // leader was read from a majority in that case.
        let may_be_new = !matches!(place, NameMeaning::Nothing | NameMeaning::Leader { .. });
        if found.is_none() && may_be_new && registered.age > AGE_MAX {
            return failure;
        }

        let mut answer = found.unwrap_or(DnsAnswer { code: ResponseCode::NXDomain, ..DnsAnswer::default() });
        if answer.code == ResponseCode::NoError && asked.query_type() == RecordType::ANY {
            // RFC 8482: a query for ANY gets a minimal answer.
            let all = RData::HINFO(HINFO::new("RFC8482".into(), String::new()));
            answer.answers = vec![Record::from_rdata(asked.name().clone(), self.ttl(), all)];
            answer.additionals.clear();
        }
        if answer.answers.is_empty() {
            answer.additionals.clear();
            answer.authorities = vec![self.authority(self.ttl(), registered.revision)];
        }
        answer
    }

    fn ttl(&self) -> u32 {
        self.options.ttl_s
    }

    /// Creates records from the data that has the type of the question.
    fn matching(&self, asked: &Query, all: Vec<RData>, ttl: u32) -> Vec<Record> {
        let wanted = all.into_iter().filter(|data| data.record_type() == asked.query_type());
        wanted.map(|data| Record::from_rdata(asked.name().clone(), ttl, data)).collect()
    }

    fn server_name(&self) -> Name {
        records::below(&["ns"], &self.domain)
    }

    fn authority(&self, ttl: u32, revision: u64) -> Record {
        let rname = records::below(&["hostmaster"], &self.domain);
        // DNS serial numbers wrap around, as the low half of a revision does.
        let serial = revision as u32;
        let soa = SOA::new(self.server_name(), rname, serial, 3600, 600, 86_400, self.ttl());
        Record::from_rdata(self.domain.clone(), ttl, RData::SOA(soa))
    }

    fn apex(&self, asked: &Query, revision: u64) -> DnsAnswer {
        let mut answer = DnsAnswer::default();
        match asked.query_type() {
            RecordType::SOA => answer.answers.push(self.authority(APEX_TTL, revision)),
            RecordType::NS => {
                let ns = RData::NS(NS(self.server_name()));
                answer.answers.push(Record::from_rdata(asked.name().clone(), APEX_TTL, ns));
                let glue = self.servers.iter().map(|ip| records::address(*ip));
                let glue = glue.map(|data| Record::from_rdata(self.server_name(), APEX_TTL, data));
                answer.additionals.extend(glue);
            }
            _ => {}
        }
        answer
    }

    /// Returns the instances to choose from: usable ones, or all if the share of usable ones is below the panic
    /// threshold. `None` if no instance has the tag, or there is none.
    fn candidates(&self, instances: &Instances, tag: Option<&str>) -> Option<Arc<Roster>> {
        let roster =
            |health| instances.roster(&Filter { health, tags: Vec::from_iter(tag.map(str::to_owned)) });
        let count = if tag.is_some() { roster(WantedHealth::Any).entries().len() } else { instances.len() };
        if count == 0 {
            return None;
        }

        let usable = roster(WantedHealth::Usable);
        let panics = usable.entries().len() * 100 < count * usize::from(self.options.panic_percent);
        // The unusable instances of a name may belong to a site that the operator has taken the traffic from.
        Some(if panics && !instances.is_name() { roster(WantedHealth::Any) } else { usable })
    }

    /// Answers a question for a service. Returns `None` if it has no such instances.
    fn service(
        &self,
        asked: &Query,
        name: &ServiceName,
        instances: &Instances,
        chance: &mut impl Rng,
    ) -> Option<DnsAnswer> {
        let found = self.candidates(instances, name.tag.as_deref())?;
        let zone = name.zone.as_deref().or(self.options.zone.as_deref());
        let most = self.options.answers_max;
        let (given, all) = match asked.query_type() {
            RecordType::A | RecordType::AAAA | RecordType::CNAME
                if found.v4().is_empty() && found.v6().is_empty() =>
            {
                return Some(self.alias(asked, &found, zone, chance));
            }
            kind @ (RecordType::A | RecordType::AAAA) => {
                // Addresses of one family only: a client that supports only this family gets remote instances
                // rather than none.
                let (ips, all) = records::addresses(&found, kind).nearest(zone, most, chance);
                (records::once(ips, |ip| records::address(*ip)), all)
            }
            RecordType::TXT => {
                let texts = found.texts(records::attributes);
                (records::once(texts.best(zone, most, chance), |texts| records::text(texts)), texts.len())
            }
            RecordType::SRV => return Some(self.targets(asked, &name.service, &found, zone, chance)),
            _ => (Vec::new(), 0),
        };
        let answers = self.matching(asked, given, self.ttl());
        Some(DnsAnswer { answers, is_choice: all > most, ..DnsAnswer::default() })
    }

    /// Answers with the host name of one instance, for services whose instances have no IP addresses.
    fn alias(&self, asked: &Query, found: &Roster, zone: Option<&str>, chance: &mut impl Rng) -> DnsAnswer {
        let chosen = found.sample().best(zone, 1, chance);
        let hosts = chosen.into_iter().filter_map(|entry| records::host(&entry.instance.address));
        let record = |host| Record::from_rdata(asked.name().clone(), self.ttl(), RData::CNAME(CNAME(host)));
        DnsAnswer { answers: hosts.map(record).collect(), ..DnsAnswer::default() }
    }

    fn ports(
        &self,
        asked: &Query,
        name: &ServiceName,
        instances: &Instances,
        chance: &mut impl Rng,
    ) -> Option<DnsAnswer> {
        match asked.query_type() {
            RecordType::SRV => self.service(asked, name, instances, chance),
            _ => self.candidates(instances, name.tag.as_deref()).map(|_| DnsAnswer::default()),
        }
    }

    fn targets(
        &self,
        asked: &Query,
        service: &str,
        found: &Roster,
        zone: Option<&str>,
        chance: &mut impl Rng,
    ) -> DnsAnswer {
        let most = self.options.answers_max;
        let mut answer = DnsAnswer { is_choice: found.entries().len() > most, ..DnsAnswer::default() };
        for entry in found.sample().best(zone, most, chance) {
            let instance = &entry.instance;
            let weight = records::weight(instance.weight, found.weight_max());
            let target = records::target(service, entry, &self.domain);
            let elsewhere = u16::from(zone.is_some_and(|zone| instance.zone != zone));
            // Weight 0 means last resort: such instances get a lower priority.
            let priority = elsewhere + 2 * u16::from(instance.weight == 0);
            let srv = RData::SRV(SRV::new(priority, weight, instance.port, target.clone()));
            answer.answers.push(Record::from_rdata(asked.name().clone(), self.ttl(), srv));
            if let Ok(ip) = instance.address.parse() {
                answer.additionals.push(Record::from_rdata(target, self.ttl(), records::address(ip)));
            }
        }
        answer
    }

    /// Answers with the address in a leader's value. Other values are not published, because DNS has no logins.
    fn leader(&self, asked: &Query, value: &[u8]) -> DnsAnswer {
        let mut answer = DnsAnswer::default();
        let Some(instance) = leader_address(value) else { return answer };
        let record = |data| Record::from_rdata(asked.name().clone(), self.ttl(), data);
        match instance.address.parse() {
            Ok(ip) if asked.query_type() == RecordType::SRV && instance.port != 0 => {
                answer.answers.push(record(RData::SRV(SRV::new(0, 1, instance.port, asked.name().clone()))));
                answer.additionals.push(record(records::address(ip)));
            }
            Ok(ip) => answer.answers = self.matching(asked, vec![records::address(ip)], self.ttl()),
            // A name with a CNAME record has no other records.
            Err(_) => {
                let alias = records::host(&instance.address).map(|host| RData::CNAME(CNAME(host)));
                answer.answers.extend(alias.map(record));
            }
        }
        answer
    }

    fn instance(&self, asked: &Query, service: &str, entry: &Arc<InstanceEntry>) -> DnsAnswer {
        let instance = &entry.instance;
        let answers = match (instance.address.parse(), records::host(&instance.address)) {
            (Ok(ip), _) => {
                let target = records::target(service, entry, &self.domain);
                let srv = RData::SRV(SRV::new(0, 1, instance.port, target));
                let mut all = vec![records::address(ip), srv];
                all.extend(records::attributes(entry).map(|texts| records::text(&texts)));
                self.matching(asked, all, self.ttl())
            }
            // A name with a CNAME record has no other records.
            (Err(_), Some(host)) => {
                let alias = CNAME(host);
                vec![Record::from_rdata(asked.name().clone(), self.ttl(), RData::CNAME(alias))]
            }
            (Err(_), None) => Vec::new(),
        };
        DnsAnswer { answers, ..DnsAnswer::default() }
    }
}
