//! Queue in which tenants take turns by the cost of their work, and within each tenant its connections.
//!
//! The one that has cost least since it began to wait goes next. So a newcomer waits for one step, however much others
//! have queued. The items of one connection keep their order. Cost is records visited plus KiB touched.

use super::tenants::TenantKey;
use crate::planted_bugs::planted;
use std::collections::{BTreeMap, VecDeque};

/// Result of an item's turn.
pub enum TurnResult<T> {
    /// The item has left the queue, at this cost.
    Done(usize),
    /// The item has made progress at this cost, and needs another turn.
    Again(T, usize),
    /// The item cannot go on now, and neither can those behind it on its connection.
    ConnectionWaits(T),
    /// No item of this tenant can go on now.
    TenantWaits(T),
    /// No item can go on now.
    AllWait(T),
}

/// Waiting items, by tenant and connection.
#[derive(Debug)]
pub struct FairQueue<T> {
    tenants: TurnOrder<TenantKey, TurnOrder<u64, VecDeque<T>>>,
    len: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { tenants: TurnOrder::default(), len: 0 }
    }
}

impl<T> FairQueue<T> {
    /// Number of items.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns true if nothing waits.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns true if items of this connection wait.
    pub fn has(&self, tenant: &TenantKey, connection: u64) -> bool {
        self.tenants.parties.get(tenant).is_some_and(|tenant| tenant.parties.contains_key(&connection))
    }

    /// Adds an item behind the others of its connection.
    pub fn push(&mut self, tenant: TenantKey, connection: u64, item: T) {
        self.tenants.join(tenant).join(connection).push_back(item);
        self.len += 1;
    }

    /// Gives turns until they have cost `budget`, or all items wait. Returns true if the budget was too small.
    pub fn serve(&mut self, mut budget: usize, mut step: impl FnMut(T) -> TurnResult<T>) -> bool {
        let mut passed_tenants = Vec::new();
        let mut passed_connections = Vec::new();
        while budget > 0
            && let Some((tenant_rank, key)) = self.tenants.ranks.pop_first()
        {
            let tenant = self.tenants.party(&key);
            let Some((rank, connection)) = tenant.ranks.pop_first() else {
                passed_tenants.push((tenant_rank, key));
                continue;
            };

            let items = tenant.party(&connection);
            let result = step(items.pop_front().expect("a connection without items is removed"));
            let may_tenant_go_on = matches!(result, TurnResult::ConnectionWaits(_));
            let do_all_wait = matches!(result, TurnResult::AllWait(_));
            let cost = match result {
                TurnResult::Done(cost) => {
                    self.len -= 1;
                    cost
                }
                TurnResult::Again(item, cost) => {
                    items.push_front(item);
                    cost
                }
                TurnResult::ConnectionWaits(item)
                | TurnResult::TenantWaits(item)
                | TurnResult::AllWait(item) => {
                    items.push_front(item);
                    passed_connections.push((key.clone(), rank, connection));
                    if may_tenant_go_on {
                        self.tenants.ranks.insert(tenant_rank, key);
                    } else {
                        passed_tenants.push((tenant_rank, key));
                    }
                    if do_all_wait {
                        break;
                    }
                    continue;
                }
            };

            let cost = if planted("every_turn_costs_one") { 1 } else { cost.max(1) };
            budget = budget.saturating_sub(cost);
            let has_items = !items.is_empty();
            tenant.end_turn(rank, connection, cost, has_items);
            let has_connections = !tenant.parties.is_empty();
            self.tenants.end_turn(tenant_rank, key, cost, has_connections);
        }

        // Those that had to wait keep their ranks.
        self.tenants.ranks.extend(passed_tenants);
        for (key, rank, connection) in passed_connections {
            self.tenants.party(&key).ranks.insert(rank, connection);
        }
        budget == 0 && !self.is_empty()
    }

    /// Returns the items.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.tenants.parties.values().flat_map(|tenant| tenant.parties.values().flatten())
    }

    /// Removes the items for which `keep` returns false.
    pub fn retain(&mut self, mut keep: impl FnMut(&mut T) -> bool) {
        self.len = 0;
        self.tenants.retain(|tenant| {
            tenant.retain(|items| {
                items.retain_mut(&mut keep);
                self.len += items.len();
                !items.is_empty()
            });
            !tenant.parties.is_empty()
        });
    }
}

/// Position in a [`TurnOrder`]: the cost so far, and a running number for ties.
type TurnRank = (u64, u64);

/// Parties that take turns: tenants, or the connections of one.
#[derive(Debug)]
struct TurnOrder<K, V> {
    parties: BTreeMap<K, V>,
    ranks: BTreeMap<TurnRank, K>,
    /// Cost that a newcomer begins with. Every turn raises it, so newcomers cannot starve the others.
    level: u64,
    turns: u64,
}

impl<K, V> Default for TurnOrder<K, V> {
    fn default() -> Self {
        Self { parties: BTreeMap::new(), ranks: BTreeMap::new(), level: 0, turns: 0 }
    }
}

impl<K: Ord + Clone, V: Default> TurnOrder<K, V> {
    fn join(&mut self, key: K) -> &mut V {
        self.parties.entry(key).or_insert_with_key(|key| {
            self.turns += 1;
            self.ranks.insert((self.level, self.turns), key.clone());
            V::default()
        })
    }

    fn party(&mut self, key: &K) -> &mut V {
        self.parties.get_mut(key).expect("only parties have ranks")
    }

    fn end_turn(&mut self, (spent, _): TurnRank, key: K, cost: usize, has_more: bool) {
        // A party that had to wait has saved nothing by that.
        let spent = spent.max(self.level);
        self.level = spent + 1;
        if has_more {
            self.turns += 1;
            self.ranks.insert((spent + cost as u64, self.turns), key);
        } else {
            self.level += (cost / self.parties.len()) as u64;
            self.parties.remove(&key);
        }
    }

    fn retain(&mut self, mut keep: impl FnMut(&mut V) -> bool) {
        self.parties.retain(|_, party| keep(party));
        self.ranks.retain(|_, key| self.parties.contains_key(key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str) -> TenantKey {
        TenantKey::User(name.into())
    }

    /// Serves items that are their own cost.
    fn serve(queue: &mut FairQueue<usize>, budget: usize) -> Vec<usize> {
        let mut served = Vec::new();
        queue.serve(budget, |cost| {
            served.push(cost);
            TurnResult::Done(cost)
        });
        served
    }

    #[test]
    fn tenants_and_connections_share_the_cost_and_not_the_turns() {
        for (other, connections) in [("app", 50), ("jobs", 1)] {
            let mut queue = FairQueue::default();
            for number in 0..2000 {
                queue.push(user("jobs"), number % connections, 1000);
                queue.push(user(other), 99, 10);
            }
            let light: usize = serve(&mut queue, 20_000).into_iter().filter(|cost| *cost == 10).sum();
            assert!((9_000..=11_000).contains(&light), "{other}: {light}");
        }
    }

    #[test]
    fn newcomers_go_first_but_starve_nobody() {
        let mut queue = FairQueue::default();
        (0..2).for_each(|_| queue.push(user("app"), 0, 1000));
        assert_eq!(serve(&mut queue, 1), [1000]);
        let turn = (1..100).position(|connection| {
            queue.push(user("app"), connection, 100);
            serve(&mut queue, 1) == [1000]
        });
        assert!(turn.is_some_and(|turn| turn > 0), "{turn:?}");
    }

    #[test]
    fn a_waiting_item_holds_up_only_its_connection() {
        let mut queue = FairQueue::default();
        for (connection, item) in [(1, 1), (1, 2), (2, 3), (1, 4)] {
            queue.push(user("app"), connection, item);
        }
        let step = |item| if item == 1 { TurnResult::ConnectionWaits(item) } else { TurnResult::Done(1) };
        assert!(!queue.serve(100, step));
        queue.retain(|item| *item != 2);
        assert_eq!(serve(&mut queue, 100), [1, 4]);
        assert!(queue.is_empty());
    }
}
