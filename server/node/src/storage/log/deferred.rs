//! File operations that wait for the disk. The next sync runs them, so that the caller of the log need not wait.
//!
//! **Invariant:** a step runs once, and only after all earlier steps have succeeded.

use crate::storage::{StorageError, StorageResult, SyncWork};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

/// The steps that are not known to be done, oldest first. Clones share the steps.
#[derive(Clone, Default)]
pub(super) struct DeferredSteps(VecDeque<DeferredStep>);

/// A step that the first of several threads runs, while the others wait for it.
#[derive(Clone)]
pub(super) struct DeferredStep(Arc<Mutex<StepProgress>>);

enum StepProgress {
    Waiting(SyncWork),
    Done,
    Failed,
}

impl DeferredSteps {
    /// Adds a step after all others.
    pub(super) fn push(&mut self, work: SyncWork) -> DeferredStep {
        let step = DeferredStep(Arc::new(Mutex::new(StepProgress::Waiting(work))));
        self.0.push_back(step.clone());
        step
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Runs all steps, and waits for those that another thread is running.
    pub(super) fn finish(&mut self) -> StorageResult<()> {
        self.0.iter().try_for_each(DeferredStep::run)?;
        self.0.clear();
        Ok(())
    }

    /// Forgets the steps that another thread has done.
    pub(super) fn forget_done(&mut self) {
        self.0.retain(|step| !step.is_done());
    }
}

impl DeferredStep {
    /// Returns whether the step has succeeded, without waiting for it.
    pub(super) fn is_done(&self) -> bool {
        self.0.try_lock().is_ok_and(|progress| matches!(*progress, StepProgress::Done))
    }

    fn run(&self) -> StorageResult<()> {
        // After a panic in the work, the progress is `Failed`.
        let mut progress = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match std::mem::replace(&mut *progress, StepProgress::Failed) {
            StepProgress::Waiting(work) => work()?,
            StepProgress::Done => {}
            StepProgress::Failed => return Err(StorageError::State("the log has failed before".into())),
        }
        *progress = StepProgress::Done;
        Ok(())
    }
}
