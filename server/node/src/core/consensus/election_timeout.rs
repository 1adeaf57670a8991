//! Repeatable election timeouts, so that a run can be repeated exactly.
//!
//! The raft crate draws its timeouts from the thread's random generator. It reads them only at a later tick, so
//! overwriting them after every call makes a run depend on its inputs alone.

/// The election timeout of a member in a term, in ticks: at least `min` and less than `2 * min`.
///
/// The result depends only on the arguments. Two members with the same timeout split the votes, which raises the
/// term, so they get new timeouts.
pub(super) fn timeout(seed: u64, node: u64, term: u64, min: usize) -> usize {
    let mixed = mix(mix(mix(seed) ^ node) ^ term);
    min + usize::try_from(mixed % min as u64).expect("a remainder below a usize")
}

/// Spreads every bit of the input over the output (the finalizer of SplitMix64).
fn mix(number: u64) -> u64 {
    let mut mixed = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use super::timeout as election_timeout;

    #[test]
    fn timeouts_are_in_range_and_differ() {
        let drawn: Vec<usize> = (0..100).map(|term| election_timeout(7, 3, term, 10)).collect();
        assert!(drawn.iter().all(|ticks| (10..20).contains(ticks)), "{drawn:?}");
        for ticks in 10..20 {
            assert!(drawn.contains(&ticks), "{ticks} is never drawn");
        }
    }

    #[test]
    fn timeouts_depend_on_seed_member_and_term_alone() {
        assert_eq!(election_timeout(1, 2, 3, 10), election_timeout(1, 2, 3, 10));
        let of = |seed, node| (0..20).map(|term| election_timeout(seed, node, term, 10)).collect::<Vec<_>>();
        assert_ne!(of(1, 1), of(2, 1));
        assert_ne!(of(1, 1), of(1, 2));
    }
}
