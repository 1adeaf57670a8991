//! Selection of the instances for new work. Pure code without clock, network or random numbers.

use super::ResolvedInstance;
use crate::registry::names::has_target;
use oarlock_proto::registry::Health;
use std::sync::Arc;

/// Requirements of a caller for instances.
#[derive(Clone, Debug)]
pub(super) struct InstanceFilter {
    /// Tags that an instance must have. It must have all of them.
    pub(super) tags: Vec<String>,
    /// Preferred zone; empty for none.
    pub(super) zone: String,
    /// Fraction of usable instances in the preferred zone below which other zones are used, too.
    pub(super) spill_below: f64,
    /// Fraction of usable instances below which health is ignored.
    pub(super) panic_threshold: f64,
}

/// Known instance.
#[derive(Clone, Debug)]
pub(super) struct InstanceCandidate {
    pub(super) endpoint: Arc<ResolvedInstance>,
    /// True if the instance's record exists. Otherwise its session expired a short time ago.
    pub(super) listed: bool,
    /// True if the instance is ejected because of reported failures.
    pub(super) ejected: bool,
}

impl InstanceCandidate {
    fn is_usable(&self) -> bool {
        self.listed && !self.ejected && self.endpoint.record.health.is_usable()
    }
}

/// Usable instances, ordered by name.
#[derive(Clone, Debug, Default)]
pub(super) struct Selection {
    pub(super) endpoints: Vec<Arc<ResolvedInstance>>,
    /// True if health was ignored, because too few instances would have been left.
    pub(super) panicking: bool,
    /// True if other zones are used, because the preferred one has too few usable instances.
    pub(super) spilled: bool,
}

/// Selects the instances that have the tags; of these, the healthy ones; of these, those in the preferred zone; and of
/// these, those with a weight above zero.
pub(super) fn select(candidates: &[InstanceCandidate], filter: &InstanceFilter) -> Selection {
    // Draining instances are never selected, not even if health is ignored, because they have asked for no new work.
    let known: Vec<&InstanceCandidate> = candidates
        .iter()
        .filter(|candidate| candidate.endpoint.record.health != Health::Draining)
        .filter(|candidate| filter.tags.iter().all(|tag| candidate.endpoint.record.tags.contains(tag)))
        .collect();
    let usable: Vec<&InstanceCandidate> =
        known.iter().copied().filter(|candidate| candidate.is_usable()).collect();
    // The unusable instances of a name may belong to a site that the operator has taken the traffic from.
    let is_name = candidates.iter().any(|candidate| has_target(&candidate.endpoint.record));
    let panicking = !is_name && is_below(usable.len(), known.len(), filter.panic_threshold);
    let well = if panicking { known.clone() } else { usable };
    let (near, spilled) = nearest(&known, &well, filter);
    let heaviest = near.iter().map(|candidate| candidate.endpoint.record.weight).max().unwrap_or(0);
    let has_weight = |candidate: &&InstanceCandidate| heaviest == 0 || candidate.endpoint.record.weight > 0;
    let chosen = near.into_iter().filter(has_weight).map(|candidate| candidate.endpoint.clone());
    Selection { endpoints: chosen.collect(), panicking, spilled }
}

/// Returns the instances of the preferred zone, or all instances if that zone has too few.
fn nearest<'c>(
    known: &[&'c InstanceCandidate],
    well: &[&'c InstanceCandidate],
    filter: &InstanceFilter,
) -> (Vec<&'c InstanceCandidate>, bool) {
    if filter.zone.is_empty() {
        return (well.to_vec(), false);
    }
    let here = |candidate: &&&InstanceCandidate| candidate.endpoint.record.zone == filter.zone;
    let near: Vec<&InstanceCandidate> = well.iter().filter(here).copied().collect();
    let total = known.iter().filter(here).count();
    if near.is_empty() || is_below(near.len(), total, filter.spill_below) {
        return (well.to_vec(), true);
    }
    (near, false)
}

/// Returns whether `part` is less than `share` of `whole`.
fn is_below(part: usize, whole: usize, share: f64) -> bool {
    // A float represents numbers of instances exactly.
    (part as f64) < whole as f64 * share
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_proto::registry::Instance;

    fn filter() -> InstanceFilter {
        InstanceFilter { tags: Vec::new(), zone: String::new(), spill_below: 0.5, panic_threshold: 0.0 }
    }

    fn one(id: &str, change: impl FnOnce(&mut Instance)) -> InstanceCandidate {
        let mut record = Instance::new("127.0.0.1", 80);
        change(&mut record);
        let endpoint = Arc::new(ResolvedInstance::new(id, record));
        InstanceCandidate { endpoint, listed: true, ejected: false }
    }

    fn in_health(id: &str, health: Health) -> InstanceCandidate {
        one(id, |record| record.health = health)
    }

    fn in_zone(id: &str, zone: &str, health: Health) -> InstanceCandidate {
        one(id, |record| (record.zone, record.health) = (zone.into(), health))
    }

    fn ids(selection: &Selection) -> Vec<&str> {
        selection.endpoints.iter().map(|endpoint| endpoint.id.as_str()).collect()
    }

    #[test]
    fn only_what_is_well_is_selected() {
        let all = [
            in_health("a", Health::Passing),
            in_health("b", Health::Warning),
            in_health("c", Health::Draining),
            in_health("d", Health::Critical),
            InstanceCandidate { ejected: true, ..in_health("e", Health::Passing) },
            InstanceCandidate { listed: false, ..in_health("f", Health::Passing) },
        ];
        assert_eq!(ids(&select(&all, &filter())), ["a", "b"]);
    }

    #[test]
    fn health_is_passed_over_when_too_few_would_be_left() {
        let cautious = InstanceFilter { panic_threshold: 0.5, ..filter() };
        let mut all = vec![
            in_health("a", Health::Passing),
            in_health("b", Health::Passing),
            in_health("c", Health::Critical),
            InstanceCandidate { listed: false, ..in_health("d", Health::Passing) },
            in_health("e", Health::Draining),
        ];
        let half = select(&all, &cautious);
        assert_eq!((ids(&half), half.panicking), (vec!["a", "b"], false), "half is enough");
        all[1].ejected = true;
        let less = select(&all, &cautious);
        assert_eq!((ids(&less), less.panicking), (vec!["a", "b", "c", "d"], true));
        assert!(!select(&[], &cautious).panicking, "there is nothing to keep");
    }

    #[test]
    fn the_zone_is_preferred_until_it_is_too_weak() {
        let near = InstanceFilter { zone: "x".into(), ..filter() };
        let mut all = vec![
            in_zone("a", "x", Health::Passing),
            in_zone("b", "x", Health::Passing),
            in_zone("c", "x", Health::Critical),
            in_zone("d", "y", Health::Passing),
        ];
        assert_eq!(ids(&select(&all, &near)), ["a", "b"]);
        all[1] = in_zone("b", "x", Health::Critical);
        let spilled = select(&all, &near);
        assert_eq!((ids(&spilled), spilled.spilled), (vec!["a", "d"], true), "a third of the zone is left");
        let elsewhere = InstanceFilter { zone: "z".into(), ..filter() };
        assert_eq!(ids(&select(&all, &elsewhere)), ["a", "d"]);
    }

    #[test]
    fn tags_must_all_be_there_and_weight_zero_is_the_last_resort() {
        let tagged = |id: &str, tags: &[&str], weight: u32| {
            one(id, |record| {
                record.tags = tags.iter().map(|&tag| tag.to_owned()).collect();
                record.weight = weight;
            })
        };
        let all = [tagged("a", &["v2"], 5), tagged("b", &["v2", "canary"], 0), tagged("c", &[], 1)];
        let want =
            |tags: &[&str]| InstanceFilter { tags: tags.iter().map(|&tag| tag.into()).collect(), ..filter() };
        assert_eq!(ids(&select(&all, &want(&["v2"]))), ["a"]);
        assert_eq!(ids(&select(&all, &want(&["v2", "canary"]))), ["b"], "there is nobody else");
        assert!(ids(&select(&all, &want(&["v3"]))).is_empty());
    }
}
