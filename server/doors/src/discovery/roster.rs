//! Instances of a service, and the results of filters on them. A result is computed once for each change of the
//! service, and shared by all requests that use the same filter.

use super::filter::Filter;
use super::table::InstanceEntry;
use super::weighted_sample::{WeightedItem, WeightedSample};
use oarlock_proto::registry::Health;
use oarlock_proto::registry::TARGET_METADATA;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

/// Number of filters for which a service keeps results. Beyond it, the oldest result is dropped.
const ROSTERS_MAX: usize = 8;

/// All instances of a service, by name.
#[derive(Debug, Default)]
pub struct Instances {
    by_name: BTreeMap<String, Arc<InstanceEntry>>,
    /// Number of instances for each [`Health`].
    health: [usize; 4],
    /// Number of instances that have a target.
    with_target: usize,
    /// Estimated memory of the instances.
    bytes: usize,
    /// Results of filters since the last change, the newest last.
    rosters: Mutex<Vec<(Filter, Arc<Roster>)>>,
}

impl Clone for Instances {
    /// Copies the instances without the results of filters: a copy is made only to be changed.
    fn clone(&self) -> Self {
        Self {
            by_name: self.by_name.clone(),
            health: self.health,
            with_target: self.with_target,
            bytes: self.bytes,
            rosters: Mutex::default(),
        }
    }
}

impl FromIterator<Arc<InstanceEntry>> for Instances {
    fn from_iter<I: IntoIterator<Item = Arc<InstanceEntry>>>(entries: I) -> Self {
        let mut all = Self::default();
        entries.into_iter().for_each(|entry| all.put(entry));
        all
    }
}

impl Instances {
    /// Number of instances.
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Returns whether the service has no instances.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Estimated memory of the instances.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns an instance by name.
    pub fn get(&self, name: &str) -> Option<&Arc<InstanceEntry>> {
        self.by_name.get(name)
    }

    /// Number of instances with this health.
    pub fn with(&self, health: Health) -> usize {
        self.health[health as usize]
    }

    /// Returns whether the service is a name, whose traffic an operator points at one target.
    pub fn is_name(&self) -> bool {
        self.with_target > 0
    }

    /// Adds or replaces an instance.
    pub fn put(&mut self, entry: Arc<InstanceEntry>) {
        self.health[entry.instance.health as usize] += 1;
        self.with_target += usize::from(has_target(&entry));
        self.bytes += entry.memory_bytes();
        let before = self.by_name.insert(entry.name.clone(), entry);
        self.changed(before);
    }

    /// Removes an instance.
    pub fn remove(&mut self, name: &str) {
        let before = self.by_name.remove(name);
        self.changed(before);
    }

    fn changed(&mut self, before: Option<Arc<InstanceEntry>>) {
        if let Some(before) = before {
            self.health[before.instance.health as usize] -= 1;
            self.with_target -= usize::from(has_target(&before));
            self.bytes -= before.memory_bytes();
        }
        self.rosters.get_mut().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Returns the instances that match a filter. Concurrent requests wait for the first one to compute the
    /// result.
    pub fn roster(&self, filter: &Filter) -> Arc<Roster> {
        let mut rosters = self.rosters.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, known)) = rosters.iter().find(|(known, _)| known == filter) {
            return known.clone();
        }
        let admitted = self.by_name.values().filter(|entry| filter.admits(entry));
        let roster = Arc::new(Roster::of(admitted.cloned().collect()));
        if rosters.len() == ROSTERS_MAX {
            rosters.remove(0);
        }
        rosters.push((filter.clone(), roster.clone()));
        roster
    }
}

/// Instances of a service that match a filter, prepared for random selection.
#[derive(Debug)]
pub struct Roster {
    /// Instances, sorted by name.
    entries: Vec<Arc<InstanceEntry>>,
    sample: WeightedSample<Arc<InstanceEntry>>,
    /// Highest weight of the instances.
    weight_max: u32,
    /// Positions of the instances of each zone.
    zones: OnceLock<HashMap<String, Vec<usize>>>,
    v4: OnceLock<WeightedSample<IpAddr>>,
    v6: OnceLock<WeightedSample<IpAddr>>,
    texts: OnceLock<WeightedSample<Vec<String>>>,
    /// Differences from one other roster to this one. Nearly all streams ask for the same one, the roster
    /// before the last change, so one result is enough.
    steps: Mutex<(Weak<Roster>, Arc<[RosterChange]>)>,
}

/// A difference between two rosters.
#[derive(Clone, Debug, PartialEq)]
pub enum RosterChange {
    /// An instance that is new or changed.
    Put(Arc<InstanceEntry>),
    /// Name of an instance that is gone.
    Gone(String),
}

impl Roster {
    /// Prepares a roster. `entries` must be sorted by name.
    fn of(entries: Vec<Arc<InstanceEntry>>) -> Self {
        let lot = WeightedSample::of(entries.iter().map(|entry| item(entry, entry.clone())));
        Self {
            weight_max: entries.iter().map(|entry| entry.instance.weight).max().unwrap_or(0),
            entries,
            sample: lot,
            zones: OnceLock::new(),
            v4: OnceLock::new(),
            v6: OnceLock::new(),
            texts: OnceLock::new(),
            steps: Mutex::default(),
        }
    }

    /// Instances, sorted by name.
    pub fn entries(&self) -> &[Arc<InstanceEntry>] {
        &self.entries
    }

    /// The instances as a population for random selection.
    pub fn sample(&self) -> &WeightedSample<Arc<InstanceEntry>> {
        &self.sample
    }

    /// Highest weight of the instances.
    pub fn weight_max(&self) -> u32 {
        self.weight_max
    }

    /// Returns at most `most` instances in order of their names, those of the given zone first.
    pub fn by_name(&self, zone: Option<&str>, most: usize) -> Vec<&Arc<InstanceEntry>> {
        let Some(zone) = zone else { return self.entries.iter().take(most).collect() };
        let zones = self.zones.get_or_init(|| {
            let mut zones = HashMap::<String, Vec<usize>>::new();
            for (at, entry) in self.entries.iter().enumerate() {
                zones.entry(entry.instance.zone.clone()).or_default().push(at);
            }
            zones
        });
        let near = zones.get(zone).into_iter().flatten().map(|at| &self.entries[*at]);
        let far = self.entries.iter().filter(|entry| entry.instance.zone != zone);
        near.chain(far).take(most).collect()
    }

    /// Distinct IPv4 addresses in each zone.
    pub fn v4(&self) -> &WeightedSample<IpAddr> {
        self.v4.get_or_init(|| self.distinct(|entry| ip_of(entry).filter(IpAddr::is_ipv4)))
    }

    /// Distinct IPv6 addresses in each zone.
    pub fn v6(&self) -> &WeightedSample<IpAddr> {
        self.v6.get_or_init(|| self.distinct(|entry| ip_of(entry).filter(IpAddr::is_ipv6)))
    }

    /// Distinct results of `texts` in each zone. The result is cached, so each call must pass the same
    /// function.
    pub fn texts(&self, texts: fn(&InstanceEntry) -> Option<Vec<String>>) -> &WeightedSample<Vec<String>> {
        self.texts.get_or_init(|| self.distinct(texts))
    }

    /// Distinct values that `of` computes from the instances. A value has the sum of the weights of its
    /// instances, so it is selected as often as they would be.
    fn distinct<T: Ord>(&self, of: impl Fn(&InstanceEntry) -> Option<T>) -> WeightedSample<T> {
        let mut weights = BTreeMap::new();
        for entry in &self.entries {
            let Some(thing) = of(entry) else { continue };
            let WeightedItem { zone, usable, last_resort, weight, .. } = item(entry, ());
            *weights.entry((zone, usable, last_resort, thing)).or_insert(0) += weight;
        }
        WeightedSample::of(weights.into_iter().map(|((zone, usable, last_resort, thing), weight)| {
            WeightedItem { thing, zone, usable, last_resort, weight }
        }))
    }

    /// Differences from another roster to this one. They are computed once for all callers with the same
    /// `before`.
    pub fn changes_from(&self, before: &Arc<Roster>) -> Arc<[RosterChange]> {
        let mut known = self.steps.lock().unwrap_or_else(PoisonError::into_inner);
        let before_now = Arc::downgrade(before);
        if !Weak::ptr_eq(&known.0, &before_now) {
            *known = (before_now, difference(&before.entries, &self.entries).into());
        }
        known.1.clone()
    }
}

fn item<T>(entry: &InstanceEntry, thing: T) -> WeightedItem<'_, T> {
    let instance = &entry.instance;
    WeightedItem {
        thing,
        zone: &instance.zone,
        usable: instance.health.is_usable(),
        last_resort: instance.weight == 0,
        weight: u64::from(instance.weight.max(1)),
    }
}

fn has_target(entry: &InstanceEntry) -> bool {
    entry.instance.metadata.contains_key(TARGET_METADATA)
}

fn ip_of(entry: &InstanceEntry) -> Option<IpAddr> {
    entry.instance.address.parse().ok()
}

/// Differences between two lists of instances, both sorted by name.
fn difference(before: &[Arc<InstanceEntry>], now: &[Arc<InstanceEntry>]) -> Vec<RosterChange> {
    let is_there = |name: &String| now.binary_search_by(|entry| entry.name.cmp(name)).is_ok();
    let gone = before.iter().filter(|entry| !is_there(&entry.name));
    let gone = gone.map(|entry| RosterChange::Gone(entry.name.clone()));
    let is_told = |entry: &&Arc<InstanceEntry>| {
        let known = before.binary_search_by(|known| known.name.cmp(&entry.name));
        known.is_ok_and(|place| before[place].revision == entry.revision)
    };
    let put = now.iter().filter(|entry| !is_told(entry)).cloned().map(RosterChange::Put);
    gone.chain(put).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::filter::WantedHealth;
    use oarlock_types::Revision;

    fn entry(name: &str, revision: u64, rest: &str) -> Arc<InstanceEntry> {
        let text = format!(r#"{{"address":"10.0.0.1"{rest}}}"#);
        let instance = serde_json::from_str(&text).expect("a record");
        Arc::new(InstanceEntry { name: name.into(), instance, revision: Revision(revision) })
    }

    fn names<'e>(found: impl IntoIterator<Item = &'e Arc<InstanceEntry>>) -> String {
        found.into_iter().map(|entry| entry.name.as_str()).collect()
    }

    #[test]
    fn a_filter_is_applied_once_for_each_change() {
        let mut all: Instances =
            [entry("p", 1, ""), entry("c", 1, r#","health":"critical""#)].into_iter().collect();
        let filter = Filter::default();
        let first = all.roster(&filter);
        assert_eq!(names(first.entries()), "p");
        assert!(Arc::ptr_eq(&first, &all.roster(&filter)));
        let any = Filter { health: WantedHealth::Any, tags: Vec::new() };
        assert_eq!(names(all.roster(&any).entries()), "cp");
        assert_eq!((all.with(Health::Passing), all.with(Health::Critical)), (1, 1));
        all.put(entry("c", 2, ""));
        assert_eq!(names(all.roster(&filter).entries()), "cp");
        assert_eq!((all.with(Health::Passing), all.with(Health::Critical)), (2, 0));
        let copy = all.clone();
        all.remove("p");
        assert_eq!((names(all.roster(&filter).entries()), copy.len()), ("c".to_owned(), 2));
        assert_eq!(all.with(Health::Passing), 1);
        let tagged = |number: usize| Filter { tags: vec![number.to_string()], ..Filter::default() };
        (0..2 * ROSTERS_MAX).for_each(|number| assert!(all.roster(&tagged(number)).entries().is_empty()));
        assert_eq!(all.rosters.lock().expect("no panic").len(), ROSTERS_MAX);
    }

    #[test]
    fn those_of_the_zone_come_first_by_name() {
        let zones = [("a", "x"), ("b", "y"), ("c", "x"), ("d", "y")];
        let all: Instances =
            zones.map(|(name, zone)| entry(name, 1, &format!(r#","zone":"{zone}""#))).into_iter().collect();
        let roster = all.roster(&Filter::default());
        let of = |zone, most| names(roster.by_name(zone, most));
        assert_eq!(
            (of(None, 9), of(Some("y"), 9), of(Some("y"), 3)),
            ("abcd".into(), "bdac".into(), "bda".into())
        );
    }

    #[test]
    fn what_several_have_in_common_has_their_weights_together() {
        let same = (0..3).map(|number| entry(&format!("s{number}"), 1, r#","weight":10"#));
        let all: Instances = same.chain([entry("w", 1, r#","weight":0"#)]).collect();
        let roster = all.roster(&Filter::default());
        assert_eq!((roster.v4().len(), roster.v6().len(), roster.weight_max()), (2, 0, 10));
        let texts = |entry: &InstanceEntry| Some(vec![entry.instance.weight.to_string()]);
        assert_eq!(roster.texts(texts).len(), 2);
    }

    #[test]
    fn only_what_differs_is_told() {
        let of = |all: &[(&str, u64)]| -> Arc<Roster> {
            let all: Instances = all.iter().map(|(name, revision)| entry(name, *revision, "")).collect();
            all.roster(&Filter::default())
        };
        let (before, now) = (of(&[("a", 1), ("b", 1), ("c", 1)]), of(&[("a", 1), ("c", 2), ("d", 2)]));
        let steps = now.changes_from(&before);
        let expected = [
            RosterChange::Gone("b".into()),
            RosterChange::Put(entry("c", 2, "")),
            RosterChange::Put(entry("d", 2, "")),
        ];
        assert_eq!(steps[..], expected);
        assert!(Arc::ptr_eq(&steps, &now.changes_from(&before)), "it is found out once");
        assert!(now.changes_from(&now.clone()).is_empty());
        assert_eq!(now.changes_from(&of(&[]))[..].len(), 3);
    }
}
