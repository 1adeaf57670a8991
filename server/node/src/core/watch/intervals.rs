//! Search for all key spans that contain a key.
//!
//! The tree is a treap, ordered by (start, end). Every node stores the farthest end in its subtree, so a search costs
//! the logarithm of the number of spans, plus the number of results. Priorities are mixed from a counter: the tree is
//! balanced as if they were random, but is the same in every run.

use super::WatchId;
use bytes::Bytes;
use std::cmp::Ordering;
use std::collections::BTreeSet;

/// End of a span.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpanEnd {
    /// Ends before this key.
    Before(Bytes),
    /// Contains all keys from the start on.
    Unbounded,
}

impl SpanEnd {
    fn is_after(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => key < end.as_ref(),
            Self::Unbounded => true,
        }
    }
}

/// Watches of key spans. All watches of the same span share a tree node.
#[derive(Debug, Default)]
pub struct IntervalTree {
    root: SubtreeLink,
    inserted: u64,
}

type SubtreeLink = Option<Box<IntervalNode>>;

#[derive(Debug)]
struct IntervalNode {
    start: Bytes,
    end: SpanEnd,
    watches: BTreeSet<WatchId>,
    priority: u64,
    farthest: SpanEnd,
    left: SubtreeLink,
    right: SubtreeLink,
}

impl IntervalTree {
    /// Adds a watch of `[start, end)`.
    pub fn insert(&mut self, start: Bytes, end: SpanEnd, watch: WatchId) {
        self.inserted += 1;
        let node = IntervalNode {
            start,
            farthest: end.clone(),
            end,
            watches: BTreeSet::from([watch]),
            priority: mix(self.inserted),
            left: None,
            right: None,
        };
        self.root = Some(insert(self.root.take(), Box::new(node)));
    }

    /// Removes a watch of `[start, end)`.
    pub fn remove(&mut self, start: &Bytes, end: &SpanEnd, watch: WatchId) {
        self.root = remove(self.root.take(), start, end, watch);
    }

    /// Calls `show` with the watches of every span that contains `key`.
    pub fn visit(&self, key: &[u8], show: &mut dyn FnMut(&BTreeSet<WatchId>)) {
        visit(self.root.as_deref(), key, show);
    }
}

/// The finalizer of SplitMix64.
fn mix(number: u64) -> u64 {
    let mut mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

impl IntervalNode {
    fn order(&self, start: &Bytes, end: &SpanEnd) -> Ordering {
        start.cmp(&self.start).then_with(|| end.cmp(&self.end))
    }

    /// Recomputes the farthest end from the children.
    fn update_farthest(mut self: Box<Self>) -> Box<Self> {
        let children = [&self.left, &self.right];
        let farthest = children.into_iter().flatten().map(|child| &child.farthest).max();
        self.farthest = farthest.max(Some(&self.end)).cloned().unwrap_or(SpanEnd::Unbounded);
        self
    }
}

fn insert(link: SubtreeLink, mut new: Box<IntervalNode>) -> Box<IntervalNode> {
    let Some(mut node) = link else {
        return new;
    };
    match node.order(&new.start, &new.end) {
        Ordering::Equal => {
            node.watches.append(&mut new.watches);
            node
        }
        Ordering::Less => {
            let left = insert(node.left.take(), new);
            rotate_left_child(node, left)
        }
        Ordering::Greater => {
            let right = insert(node.right.take(), new);
            rotate_right_child(node, right)
        }
    }
}

/// Makes `left` the left child of `node`, or its parent if `left` has the higher priority.
fn rotate_left_child(mut node: Box<IntervalNode>, mut left: Box<IntervalNode>) -> Box<IntervalNode> {
    if left.priority <= node.priority {
        node.left = Some(left);
        return node.update_farthest();
    }
    node.left = left.right.take();
    left.right = Some(node.update_farthest());
    left.update_farthest()
}

fn rotate_right_child(mut node: Box<IntervalNode>, mut right: Box<IntervalNode>) -> Box<IntervalNode> {
    if right.priority <= node.priority {
        node.right = Some(right);
        return node.update_farthest();
    }
    node.right = right.left.take();
    right.left = Some(node.update_farthest());
    right.update_farthest()
}

fn remove(link: SubtreeLink, start: &Bytes, end: &SpanEnd, watch: WatchId) -> SubtreeLink {
    let mut node = link?;
    match node.order(start, end) {
        Ordering::Equal => {
            node.watches.remove(&watch);
            if node.watches.is_empty() {
                return merge(node.left.take(), node.right.take());
            }
        }
        Ordering::Less => node.left = remove(node.left.take(), start, end, watch),
        Ordering::Greater => node.right = remove(node.right.take(), start, end, watch),
    }
    Some(node.update_farthest())
}

/// Joins two trees. All spans of the first must come before those of the second.
fn merge(first: SubtreeLink, second: SubtreeLink) -> SubtreeLink {
    match (first, second) {
        (None, only) | (only, None) => only,
        (Some(mut first), Some(mut second)) => Some(if first.priority > second.priority {
            first.right = merge(first.right.take(), Some(second));
            first.update_farthest()
        } else {
            second.left = merge(Some(first), second.left.take());
            second.update_farthest()
        }),
    }
}

fn visit(link: Option<&IntervalNode>, key: &[u8], show: &mut dyn FnMut(&BTreeSet<WatchId>)) {
    let Some(node) = link else {
        return;
    };
    if !node.farthest.is_after(key) {
        return;
    }
    visit(node.left.as_deref(), key, show);
    if node.start.as_ref() > key {
        return;
    }
    if node.end.is_after(key) {
        show(&node.watches);
    }
    visit(node.right.as_deref(), key, show);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(intervals: &IntervalTree, key: &[u8]) -> BTreeSet<WatchId> {
        let mut all = BTreeSet::new();
        intervals.visit(key, &mut |watches| all.extend(watches.iter().copied()));
        all
    }

    /// Compares every search with a plain list, while spans are added and removed.
    #[test]
    fn agrees_with_a_list() {
        let mut intervals = IntervalTree::default();
        let mut list: Vec<(u8, Option<u8>, WatchId)> = Vec::new();
        let end_of =
            |end: Option<u8>| end.map_or(SpanEnd::Unbounded, |end| SpanEnd::Before(Bytes::from(vec![end])));
        for step in 0..2_000_u64 {
            let random = mix(step + 7);
            if random.is_multiple_of(3) && !list.is_empty() {
                let (start, end, id) = list.swap_remove((random >> 8) as usize % list.len());
                intervals.remove(&Bytes::from(vec![start]), &end_of(end), id);
            } else {
                let start = (random >> 16) as u8;
                let end = (random >> 24) as u8;
                let end = (end > start).then_some(end);
                intervals.insert(Bytes::from(vec![start]), end_of(end), WatchId(step));
                list.push((start, end, WatchId(step)));
            }
            let key = (random >> 32) as u8;
            let holds = |(start, end, _): &&(u8, Option<u8>, WatchId)| {
                *start <= key && end.is_none_or(|end| key < end)
            };
            let expected: BTreeSet<_> = list.iter().filter(holds).map(|(_, _, id)| *id).collect();
            assert_eq!(found(&intervals, &[key]), expected, "at step {step}");
        }
    }
}
