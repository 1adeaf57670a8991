//! Compares the store with a map, under random writes, flushes and crashes.

use super::*;

#[test]
#[ignore = "takes long"]
fn agrees_with_a_map_over_flushes_and_crashes() {
    for seed in 0..150 {
        RandomRun::new(seed).run();
    }
}

/// A store, and its expected content for each applied index.
struct RandomRun {
    chance: TestRandom,
    base: Arc<MemoryBase>,
    store: StateStore,
    history: Vec<MemoryView>,
    job: Option<FlushJob>,
}

impl RandomRun {
    fn new(seed: u64) -> Self {
        let base = Arc::new(MemoryBase::new());
        let store = StateStore::open(base.clone(), options()).expect("open");
        Self { chance: TestRandom(seed), base, store, history: vec![MemoryView::default()], job: None }
    }

    fn run(&mut self) {
        for _ in 0..250 {
            match self.chance.below(20) {
                0 => self.crash(),
                1..=3 => self.finish_flush(),
                4 if self.job.is_none() => self.job = self.store.freeze_now(),
                5..=7 if self.job.is_none() => self.job = self.store.maybe_freeze(),
                8..=10 => self.sort_partly(),
                _ => self.write(),
            }
            self.compare();
        }
    }

    /// Writes several times without a scan, and sorts only some of the new records in between.
    fn sort_partly(&mut self) {
        for _ in 0..4 {
            self.write();
            self.store.sort_step(Space::Kv, self.chance.below(4) as usize);
        }
    }

    fn write(&mut self) {
        let mut next = self.history.last().expect("the empty state").clone();
        let mut mutations = Vec::new();
        for _ in 0..self.chance.below(8) {
            let key = format!("k{:02}", self.chance.below(60));
            let value = (self.chance.below(3) > 0).then(|| "v".repeat(self.chance.below(90) as usize));
            let creates = next.get(key.as_bytes()).is_none();
            mutations.push(Mutation { creates, ..mutation(&key, value.as_deref()) });
            next.write(&mutations[mutations.len() - 1..]);
        }
        self.history.push(next);
        self.store.write(mutations, self.history.len() as u64 - 1);
    }

    fn finish_flush(&mut self) {
        if let Some(job) = self.job.take() {
            drop(self.store.flushed(job.run().expect("flush")));
            assert!(!self.store.is_flushing());
        }
    }

    /// Simulates a power failure, which may come after the base was flushed but before the store was told.
    fn crash(&mut self) {
        let mut durable = self.store.durable_applied();
        if let Some(job) = self.job.take()
            && self.chance.below(2) == 0
        {
            durable = job.run().expect("flush").applied;
        }
        self.store = StateStore::open(self.base.clone(), options()).expect("open");
        assert_eq!((self.store.durable_applied(), self.store.applied()), (durable, durable));
        self.history.truncate(durable as usize + 1);
    }

    fn compare(&mut self) {
        let map = self.history.last().expect("the empty state");
        let bound = |chance: &mut TestRandom| format!("k{:02}", chance.below(62)).into_bytes();
        let (from, to) = (bound(&mut self.chance), bound(&mut self.chance));
        let reverse = self.chance.below(2) == 0;
        let limit = self.chance.below(20) as usize;
        assert_eq!(
            records(&self.store, &from, &to, reverse, limit),
            records(map, &from, &to, reverse, limit)
        );
        // Ranges that are scanned again and again.
        for (from, to) in [("k07", "k08"), ("k20", "k22"), ("k20", "k21")] {
            let (from, to) = (from.as_bytes(), to.as_bytes());
            assert_eq!(records(&self.store, from, to, reverse, 9), records(map, from, to, reverse, 9));
        }
        for key in [&from, &to, &from] {
            assert_eq!(self.store.get(key), map.get(key));
        }
        assert_eq!(everything(&self.store), everything(map));
    }
}
