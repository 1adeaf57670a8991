//! Reads what a template asks for, at one revision.
//!
//! The first read of keys fixes the revision, and all later ones read at it. Instances are keys, too. A leader cannot be
//! read at a past revision, so it is read before the revision is fixed, and again right after. Only a change of that
//! leader in between forces another attempt; other writes cannot starve the rendering. The one change that goes
//! unnoticed is one that is also undone between the two reads.

use super::filters::template_value;
use crate::error::CommandError;
use crate::output::escaped_line;
use futures::future::try_join_all;
use minijinja::Value;
use oarlock_client::registry::Instance;
use oarlock_client::{Client, KeyRange, KeyValue, Leader, key, prefix};
use oarlock_proto::registry::PREFIX as SERVICES;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Longest name of a service or an instance.
const NAME_BYTES_MAX: usize = 63;

/// Something in the cluster that a template reads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TemplateInput {
    /// The value of a key.
    Key(String),
    /// The keys below a prefix.
    Prefix(String),
    /// The healthy instances of a service.
    Service {
        /// The service's name.
        name: String,
        /// The tag that the instances must have.
        tag: Option<String>,
    },
    /// The healthy instances of all services.
    Services {
        /// The tag that the instances must have.
        tag: Option<String>,
    },
    /// The value of an election's leader.
    Leader(String),
}

impl TemplateInput {
    /// Checks the name. An impossible one must not look like something that is missing, and take the default.
    pub fn check(&self) -> Result<(), String> {
        match self {
            Self::Key(name) | Self::Leader(name) if name.is_empty() => Err("the name is empty".into()),
            Self::Service { name, .. } if !is_dns_label(name) => {
                Err(format!("{name:?} cannot be a service, whose name has letters a-z, digits and hyphens"))
            }
            Self::Key(_)
            | Self::Prefix(_)
            | Self::Service { .. }
            | Self::Services { .. }
            | Self::Leader(_) => Ok(()),
        }
    }

    /// Says that nothing was found.
    pub fn absence(&self) -> String {
        let tagged = |tag: &Option<String>| {
            tag.as_ref().map(|tag| format!(" with the tag {tag:?}")).unwrap_or_default()
        };
        match self {
            Self::Key(name) => format!("the key {name:?} does not exist"),
            Self::Prefix(name) => format!("no key begins with {name:?}"),
            Self::Service { name, tag } => {
                format!("the service {name:?} has no healthy instance{}", tagged(tag))
            }
            Self::Services { tag } => format!("no service has a healthy instance{}", tagged(tag)),
            Self::Leader(name) => format!("nobody leads {name:?}"),
        }
    }

    /// Returns the keys that have the data; `None` for a leader.
    pub fn range(&self) -> Option<KeyRange> {
        match self {
            Self::Key(name) => Some(key(name.clone())),
            Self::Prefix(name) => Some(prefix(name.clone())),
            Self::Service { name, .. } => Some(prefix(service_prefix(name))),
            Self::Services { .. } => Some(prefix(SERVICES)),
            Self::Leader(_) => None,
        }
    }
}

/// The data that one rendering has read.
pub struct TemplateData {
    /// The client that reads.
    pub client: Client,
    /// Revision of all keys; `None` until the first of them is read.
    pub revision: Option<u64>,
    /// Keys, prefixes and services, with `None` where nothing was found.
    pub values: BTreeMap<TemplateInput, Option<Value>>,
    /// Leaders, by the names of their elections.
    pub leaders: BTreeMap<String, Option<Leader>>,
    /// False if a leader may be of another revision than the rest.
    pub is_consistent: bool,
    /// Warnings about instances that were left out.
    pub left_out: BTreeSet<String>,
}

impl TemplateData {
    /// Begins a view with the leaders of the elections that an earlier attempt has asked for.
    pub async fn begin(client: Client, elections: &[String]) -> Result<Self, CommandError> {
        Ok(Self {
            leaders: read_leaders(&client, elections.iter()).await?,
            client,
            revision: None,
            values: BTreeMap::new(),
            is_consistent: true,
            left_out: BTreeSet::new(),
        })
    }

    /// Reads an input, unless it was read before. Returns `None` if nothing is found.
    pub async fn read(&mut self, input: TemplateInput) -> Result<Option<Value>, CommandError> {
        if let Some(known) = self.values.get(&input) {
            return Ok(known.clone());
        }
        let found = match &input {
            TemplateInput::Leader(election) => return self.leader(election).await,
            TemplateInput::Key(_) => self.records(&input).await?.first().map(text_of).transpose()?,
            TemplateInput::Prefix(name) => map_of(name, &self.records(&input).await?)?,
            TemplateInput::Service { name, tag } => {
                let records = self.records(&input).await?;
                self.healthy_instances(name, tag.as_ref(), &records)
            }
            TemplateInput::Services { tag } => {
                let records = self.records(&input).await?;
                self.healthy_services(tag.as_ref(), &records)
            }
        };
        self.values.insert(input, found.clone());
        Ok(found)
    }

    /// Ends the view. Without keys, nothing has checked yet that its leaders have led at the same time.
    pub async fn finish(&mut self) -> Result<(), CommandError> {
        if self.revision.is_none() && self.leaders.len() > 1 {
            self.confirm_leaders().await?;
        }
        Ok(())
    }

    async fn confirm_leaders(&mut self) -> Result<(), CommandError> {
        let leaders = read_leaders(&self.client, self.leaders.keys()).await?;
        self.is_consistent &= leaders == self.leaders;
        Ok(())
    }

    async fn records(&mut self, input: &TemplateInput) -> Result<Vec<KeyValue>, CommandError> {
        let Some(range) = input.range() else { return Ok(Vec::new()) };
        let read = self.client.range(range);
        if let Some(revision) = self.revision {
            return Ok(read.at(revision).all().await?.records);
        }
        let page = read.all().await?;
        self.revision = Some(page.revision);
        self.confirm_leaders().await?;
        Ok(page.records)
    }

    async fn leader(&mut self, election: &str) -> Result<Option<Value>, CommandError> {
        if !self.leaders.contains_key(election) {
            // If the revision is fixed already, this read is too late. The rendering goes on, so that the next attempt
            // knows all of its elections.
            self.is_consistent &= self.revision.is_none();
            let leader = self.client.election(election.to_owned()).leader().await?;
            self.leaders.insert(election.to_owned(), leader);
        }
        let Some(leader) = &self.leaders[election] else { return Ok(None) };
        let text = utf8(&leader.value, || format!("the value of the leader of {election:?}"))?;
        Ok(Some(Value::from(text)))
    }

    /// Returns the healthy instances by the names of their services. Services without one are left out.
    fn healthy_services(&mut self, tag: Option<&String>, records: &[KeyValue]) -> Option<Value> {
        let mut services = Vec::new();
        for of_service in records.chunk_by(|one, other| service_of(one) == service_of(other)) {
            let Some(service) = service_of(&of_service[0]) else { continue };
            services.extend(
                self.healthy_instances(service, tag, of_service).map(|instances| (service, instances)),
            );
        }
        (!services.is_empty()).then(|| Value::from_pairs(services))
    }

    /// Returns the instances that should get requests, by name. A bad record must not keep all others from the file,
    /// so it is left out with a warning.
    fn healthy_instances(
        &mut self,
        service: &str,
        tag: Option<&String>,
        records: &[KeyValue],
    ) -> Option<Value> {
        let start = service_prefix(service).len();
        let mut leave_out = |name: &str, reason: &str| {
            let instance = escaped_line(format!("{service}/{name}").as_bytes());
            self.left_out.insert(format!("the instance {instance} is left out: {reason}"));
        };
        let mut instances = Vec::new();
        for record in records {
            let name = String::from_utf8_lossy(&record.key[start..]).into_owned();
            match parse_instance(&name, &record.value) {
                Ok(instance) if tag.is_some_and(|tag| !instance.tags.contains(tag)) => {}
                Ok(instance) if instance.health.is_usable() => instances.push((name, instance)),
                Ok(_) => {}
                Err(reason) => leave_out(&name, &reason),
            }
        }
        if instances.iter().any(|(_, instance)| instance.port != 0) {
            for (name, _) in instances.extract_if(.., |(_, instance)| instance.port == 0) {
                leave_out(&name, "it has no port, unlike the others");
            }
        }
        // As in DNS, the weight 0 marks a last resort.
        if instances.iter().any(|(_, instance)| instance.weight != 0) {
            instances.retain(|(_, instance)| instance.weight != 0);
        }
        let values = instances.iter().map(|(name, instance)| instance_value(name, instance));
        (!instances.is_empty()).then(|| values.collect())
    }
}

async fn read_leaders(
    client: &Client,
    elections: impl Iterator<Item = &String>,
) -> Result<BTreeMap<String, Option<Leader>>, CommandError> {
    let reads = elections.map(|election| async move {
        let leader = client.election(election.clone()).leader().await;
        leader.map(|leader| (election.clone(), leader))
    });
    Ok(try_join_all(reads).await?.into_iter().collect())
}

fn service_prefix(service: &str) -> String {
    format!("{SERVICES}{service}/")
}

/// Returns the service of an instance's record; `None` if the key names no valid one.
fn service_of(record: &KeyValue) -> Option<&str> {
    let rest = &record.key[SERVICES.len()..];
    let slash = rest.iter().position(|byte| *byte == b'/')?;
    std::str::from_utf8(&rest[..slash]).ok().filter(|name| is_dns_label(name))
}

fn is_dns_label(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Parses and checks a record. Anybody who may write its key can have put anything into it.
fn parse_instance(name: &str, record: &[u8]) -> Result<Instance, String> {
    if !is_dns_label(name) {
        return Err("its name is not a DNS label".into());
    }
    let instance: Instance =
        serde_json::from_slice(record).map_err(|error| format!("its record cannot be read: {error}"))?;
    instance.check()?;
    if instance.address.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified()) {
        return Err(format!("{} is an address to listen on, not one to connect to", instance.address));
    }
    Ok(instance)
}

fn instance_value(name: &str, instance: &Instance) -> Value {
    let mut fields = json!({
        "name": name,
        "address": instance.address,
        "port": instance.port,
        "ports": instance.ports,
        "zone": instance.zone,
        "weight": instance.weight,
        "tags": instance.tags,
        "metadata": instance.metadata,
        "health": instance.health.word(),
    });
    if instance.port != 0 {
        fields["endpoint"] = json!(instance.authority());
    }
    template_value(fields)
}

/// Returns the values of keys by their names without the prefix; `None` if there are no keys. Leaves out the
/// keys that stand for folders, as Consul has them.
fn map_of(start: &str, records: &[KeyValue]) -> Result<Option<Value>, CommandError> {
    let mut pairs = Vec::new();
    for record in records {
        if record.key.ends_with(b"/") && (record.value.is_empty() || record.key.len() == start.len()) {
            continue;
        }
        let name = utf8(&record.key[start.len()..], || format!("the key {}", escaped_line(&record.key)))?;
        pairs.push((name, text_of(record)?));
    }
    Ok((!records.is_empty()).then(|| Value::from_pairs(pairs)))
}

fn text_of(record: &KeyValue) -> Result<Value, CommandError> {
    utf8(&record.value, || format!("the value of {}", escaped_line(&record.key))).map(Value::from)
}

fn utf8(bytes: &[u8], describe: impl FnOnce() -> String) -> Result<&str, CommandError> {
    std::str::from_utf8(bytes).map_err(|_| {
        CommandError::Usage(format!("{} is not UTF-8, and a template takes only text", describe()))
    })
}
