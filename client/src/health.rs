//! Readiness of a client, for probes, and its health, for alarms.

use crate::client::Client;
use crate::error::Error;
use crate::session::Session;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

impl Client {
    /// Returns whether the program should get traffic. It is ready once every informer, resolver and routing table has
    /// content, and until its [shutdown](Self::shutdown_within) begins. Open them before you serve the probe.
    ///
    /// An outage of the cluster does not change the answer, because it would take all replicas out of service at once.
    pub fn is_ready(&self) -> bool {
        if self.is_stopping() {
            return false;
        }
        let views = self.inner.health.views();
        let mut state = self.inner.health.state();
        let have_content = views.iter().all(|view| view.has_content);
        state.were_views_ready |= have_content && !views.is_empty();
        have_content || state.were_views_ready
    }

    /// Returns the client's problems, for alarms: sessions that are not confirmed, views that have failed or are older
    /// than `max_age`, and leads or memberships that an error has ended or keeps from their session. Makes no request.
    /// Allow at least 15 s, because a healthy view is confirmed only every few seconds.
    ///
    /// Every replica has problems during an outage, so use [`is_ready`](Self::is_ready) for probes.
    pub fn health_problems(&self, max_age: Duration) -> Vec<String> {
        let mut problems: Vec<String> = {
            let state = self.inner.health.state();
            let waiting = (state.sessions_awaited > 0).then(|| "no session can be opened".to_owned());
            let ended = state.ended.iter().map(|(what, error)| format!("{what} has ended: {error}"));
            waiting.into_iter().chain(ended).collect()
        };

        let is_unconfirmed = |session: &Session| !session.is_over() && session.valid_for().is_zero();
        for session in self.inner.lifecycle.open_sessions().into_iter().filter(is_unconfirmed) {
            problems.push(format!("session {} is not confirmed", session.id()));
        }

        for ViewStatus { name, age, failure, .. } in self.inner.health.views() {
            match (failure.filter(|failure| !failure.is_passing()), age) {
                (Some(failure), _) => problems.push(format!("{name} is not updated: {failure}")),
                (None, None) => problems.push(format!("{name} was never confirmed")),
                (None, Some(age)) if age > max_age => problems.push(format!("{name} is {age:.0?} old")),
                (None, Some(_)) => {}
            }
        }
        problems.extend(self.is_stopping().then(|| Error::shutdown().to_string()));
        problems
    }
}

/// Copy of a part of the cluster's state, which follows its changes.
pub(crate) trait MonitoredView: Send + Sync {
    fn status(&self) -> ViewStatus;
}

pub(crate) struct ViewStatus {
    pub(crate) name: String,
    /// True if the view can answer, from the cluster's state or from a file.
    pub(crate) has_content: bool,
    /// Time since the cluster last confirmed the content; `None` before the first time.
    pub(crate) age: Option<Duration>,
    pub(crate) failure: Option<Error>,
}

/// Facts from which a client and its copies compute their readiness and health.
#[derive(Default)]
pub(crate) struct HealthMonitor(Mutex<HealthFacts>);

#[derive(Default)]
struct HealthFacts {
    views: Vec<Weak<dyn MonitoredView>>,
    /// True once all views had content. A view that is opened later, perhaps during an outage, changes nothing.
    were_views_ready: bool,
    /// Number of [`SessionAwaited`]s.
    sessions_awaited: usize,
    /// Leads and memberships that an error has ended, by their description.
    ended: BTreeMap<String, Error>,
}

/// Marks work that has failed to open its session and tries again, until this value is dropped.
pub(crate) struct SessionAwaited<'m>(&'m HealthMonitor);

impl Drop for SessionAwaited<'_> {
    fn drop(&mut self) {
        self.0.state().sessions_awaited -= 1;
    }
}

impl HealthMonitor {
    pub(crate) fn add_view(&self, view: Weak<dyn MonitoredView>) {
        let views = &mut self.state().views;
        // Only a full list is searched, so the average cost does not grow with the number of views.
        if views.len() == views.capacity() {
            views.retain(|view| view.strong_count() > 0);
        }
        views.push(view);
    }

    pub(crate) fn await_session(&self) -> SessionAwaited<'_> {
        self.state().sessions_awaited += 1;
        SessionAwaited(self)
    }

    /// Reports the error that has ended a lead or a membership, until that [begins again](Self::note_start).
    pub(crate) fn note_end(&self, what: String, error: Error) {
        self.state().ended.insert(what, error);
    }

    pub(crate) fn note_start(&self, what: &str) {
        self.state().ended.remove(what);
    }

    fn views(&self) -> Vec<ViewStatus> {
        let views = self.state().views.clone();
        views.iter().filter_map(Weak::upgrade).map(|view| view.status()).collect()
    }

    fn state(&self) -> MutexGuard<'_, HealthFacts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
