//! Names in the zone.
//!
//! | name, before the domain | meaning |
//! | --- | --- |
//! | `SERVICE.service`, `_SERVICE._tcp`, `_SERVICE._udp` | a service |
//! | `TAG.SERVICE.service`, `_SERVICE._TAG.service` | its instances with a tag; `_tcp` and `_udp` stand for all |
//! | `ZONE.zone.SERVICE.service` | a service, instances of the failure domain `ZONE` first |
//! | `INSTANCE.SERVICE.instance` | one instance |
//! | `ELECTION.leader` | the leader of an election |
//! | `ns` | this server |

use hickory_proto::rr::Name;
use oarlock_proto::registry::is_name;

/// Meaning of a name in the zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameMeaning {
    /// The domain itself.
    Apex,
    /// This server.
    Server,
    /// An empty non-terminal: a name without records that has names below it.
    EmptyNonTerminal,
    /// An empty non-terminal if the service has instances; otherwise the name does not exist.
    ServiceNonTerminal {
        /// Name of the service.
        service: String,
    },
    /// A service.
    Service(ServiceName),
    /// A service as in `_web._tcp`, which has only SRV records.
    Ports(ServiceName),
    /// An instance.
    Instance {
        /// Name of the service.
        service: String,
        /// Name of the instance.
        instance: String,
    },
    /// The leader of an election.
    Leader {
        /// Name of the election.
        election: String,
    },
    /// A name that does not exist.
    Nothing,
}

/// The parts of a name that choose instances.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceName {
    /// Name of the service.
    pub service: String,
    /// Failure domain whose instances come first.
    pub zone: Option<String>,
    /// Tag that the instances must have.
    pub tag: Option<String>,
}

/// Returns the meaning of a name, or `None` if it is outside of the domain. Ignores case.
pub fn name_meaning(name: &Name, domain: &Name) -> Option<NameMeaning> {
    if !domain.zone_of(name) {
        return None;
    }
    let count = name.iter().count() - domain.iter().count();
    let labels = name.iter().take(count).map(|label| std::str::from_utf8(label).ok());
    let labels: Option<Vec<String>> = labels.map(|label| Some(label?.to_ascii_lowercase())).collect();
    let Some(labels) = labels else { return Some(NameMeaning::Nothing) };
    Some(within(&labels.iter().map(String::as_str).collect::<Vec<_>>()))
}

fn within(labels: &[&str]) -> NameMeaning {
    let own = |name: &str| name.to_owned();
    let whole = |service: &str| ServiceName { service: own(service), ..ServiceName::default() };
    let ports = |label: &str, tag: Option<&str>| match label.strip_prefix('_').filter(|name| is_name(name)) {
        Some(service) => NameMeaning::Ports(ServiceName { tag: tag.map(own), ..whole(service) }),
        None => NameMeaning::Nothing,
    };
    match labels {
        [] => NameMeaning::Apex,
        ["ns"] => NameMeaning::Server,
        ["service" | "instance" | "leader" | "_tcp" | "_udp"] => NameMeaning::EmptyNonTerminal,
        [election, "leader"] if is_name(election) => NameMeaning::Leader { election: own(election) },
        [service, "service"] if is_name(service) => NameMeaning::Service(whole(service)),
        ["zone", service, "service"] | [service, "instance"] if is_name(service) => {
            NameMeaning::ServiceNonTerminal { service: own(service) }
        }
        [zone, "zone", service, "service"] if is_name(zone) && is_name(service) => {
            NameMeaning::Service(ServiceName { zone: Some(own(zone)), ..whole(service) })
        }
        [instance, service, "instance"] if is_name(instance) && is_name(service) => {
            NameMeaning::Instance { service: own(service), instance: own(instance) }
        }
        [service, "_tcp" | "_udp"] | [service, "_tcp" | "_udp", "service"] => ports(service, None),
        ["_tcp" | "_udp", "service"] => NameMeaning::EmptyNonTerminal,
        [tag, service, "service"] if is_name(service) => {
            NameMeaning::Service(ServiceName { tag: Some(own(tag)), ..whole(service) })
        }
        [service, tag, "service"] if tag.starts_with('_') => ports(service, tag.strip_prefix('_')),
        _ => NameMeaning::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(name: &str) -> Option<NameMeaning> {
        let domain = Name::from_ascii("oarlock.").expect("a name");
        name_meaning(&Name::from_ascii(name).expect("a name"), &domain)
    }

    #[test]
    fn every_name_stands_for_one_thing() {
        let web = |zone: Option<&str>, tag: Option<&str>| ServiceName {
            service: "web".into(),
            zone: zone.map(Into::into),
            tag: tag.map(Into::into),
        };
        let service = |zone| Some(NameMeaning::Service(web(zone, None)));
        assert_eq!(of("oarlock."), Some(NameMeaning::Apex));
        assert_eq!(of("ns.oarlock."), Some(NameMeaning::Server));
        assert_eq!(of("service.oarlock."), Some(NameMeaning::EmptyNonTerminal));
        assert_eq!(of("web.service.oarlock."), service(None));
        assert_eq!(of("WEB.Service.OARLOCK."), service(None));
        assert_eq!(of("a-1.zone.web.service.oarlock."), service(Some("a-1")));
        assert_eq!(
            of("zone.web.service.oarlock."),
            Some(NameMeaning::ServiceNonTerminal { service: "web".into() })
        );
        assert_eq!(
            of("web.instance.oarlock."),
            Some(NameMeaning::ServiceNonTerminal { service: "web".into() })
        );
        assert_eq!(of("v2.web.service.oarlock."), Some(NameMeaning::Service(web(None, Some("v2")))));
        assert_eq!(of("_web._tcp.oarlock."), Some(NameMeaning::Ports(web(None, None))));
        assert_eq!(of("_web._tcp.service.oarlock."), Some(NameMeaning::Ports(web(None, None))));
        assert_eq!(of("_web._v2.service.oarlock."), Some(NameMeaning::Ports(web(None, Some("v2")))));
        let one = NameMeaning::Instance { service: "web".into(), instance: "a".into() };
        assert_eq!(of("a.web.instance.oarlock."), Some(one));
    }

    #[test]
    fn others_are_nothing_or_elsewhere() {
        for nothing in [
            "web.oarlock.",
            "a._web.service.oarlock.",
            "web._tcp.oarlock.",
            "_web_._tcp.oarlock.",
            "_web.service.oarlock.",
            "a.b.c.d.service.oarlock.",
            "x.ns.oarlock.",
            "b.a.web.instance.oarlock.",
        ] {
            assert_eq!(of(nothing), Some(NameMeaning::Nothing), "{nothing}");
        }
        for elsewhere in [".", "example.com.", "notoarlock.", "web.service.oarlock.example."] {
            assert_eq!(of(elsewhere), None, "{elsewhere}");
        }
    }

    #[test]
    fn the_domain_may_have_several_labels() {
        let domain = Name::from_ascii("discovery.example.com.").expect("a name");
        let name = Name::from_ascii("web.service.discovery.example.com.").expect("a name");
        assert!(matches!(name_meaning(&name, &domain), Some(NameMeaning::Service(_))));
        assert_eq!(name_meaning(&Name::from_ascii("example.com.").expect("a name"), &domain), None);
    }
}
