//! Updates the [`ClusterView`] when the members, the release level, the settings of authentication or other facts in
//! this view change.

use super::Applier;
use crate::core::cluster_view::ClusterView;
use crate::core::io::CoreOutput;
use crate::core::messages::ToDriver;
use oarlock_state::AppliedEntry;
use oarlock_types::command::{ClusterConditions, ClusterMember, Invitation, QueryReply};
use oarlock_types::{EntryBody, LogEntry, ProposalId, Query};
use std::sync::Arc;

impl Applier {
    /// Creates and publishes a complete view from the state, after a start or the installation of a snapshot.
    pub(super) fn load_cluster_view(&mut self) {
        self.cluster = Arc::new(ClusterView {
            members: self.members(),
            removed: self.machine.removed_members(&self.store),
            conf_state: self.machine.conf_state().clone(),
            conf_change: ProposalId::default(),
            conditions: self.conditions(),
            invitations: self.invitations(),
            sites: Arc::new(self.machine.sites().clone()),
            level: self.machine.level(),
            auth: Arc::new(self.machine.auth().clone()),
        });
        self.check_removal();
        self.publish_cluster_view();
        self.begin_watch_review();
    }

    /// Publishes a new view if the entry has changed a fact in the view.
    pub(super) fn update_cluster_view(&mut self, entry: &LogEntry, applied: &mut AppliedEntry) {
        let AppliedEntry { members, auth, conditions, invitations, sites, .. } = applied;
        let conf_change = match &entry.body {
            EntryBody::Membership(change) => Some(change.id),
            _ => None,
        };
        let level = self.machine.level();
        let has_new_facts = members.is_some()
            || auth.is_some()
            || conditions.is_some()
            || invitations.is_some()
            || sites.is_some();
        if !has_new_facts && conf_change.is_none() && level == self.cluster.level {
            return;
        }
        if level != self.cluster.level {
            slog::info!(self.logger, "the release level rose"; "release_level" => level.get());
        }
        // A member that catches up may apply the opening before any round has seen the deadlines suspended.
        self.were_deadlines_suspended |= self.cluster.conditions.follows_etcd();
        let view = Arc::make_mut(&mut self.cluster);
        view.level = level;
        if members.is_some() {
            view.removed = self.machine.removed_members(&self.store);
        }
        update_if_new(&mut view.members, members.take());
        update_if_new(&mut view.conditions, conditions.take());
        update_if_new(&mut view.invitations, invitations.take());
        update_if_new(&mut view.sites, sites.take().map(Arc::new));
        update_if_new(&mut view.conf_change, conf_change);
        // A failover changes the configuration, too.
        view.conf_state = self.machine.conf_state().clone();
        if auth.is_some() {
            view.auth = Arc::new(self.machine.auth().clone());
        }
        self.publish_cluster_view();
        if auth.is_some() {
            self.begin_watch_review();
        }
    }

    fn publish_cluster_view(&mut self) {
        self.outputs.push(CoreOutput::Cluster(self.cluster.clone()));
        self.to_driver.push(ToDriver::Cluster(self.cluster.clone()));
    }

    /// Stops this member if it was removed from the cluster.
    pub(super) fn check_removal(&mut self) {
        let (node, members) = (self.options.node, &self.cluster.members);
        let is_member = members.iter().any(|member| member.node == node);
        let was_removed = !is_member && self.machine.was_removed(&self.store, node);
        if was_removed && (self.was_member || !members.is_empty()) {
            self.outputs.push(CoreOutput::Removed);
        }
        self.was_member = is_member;
    }

    fn members(&self) -> Vec<ClusterMember> {
        match self.machine.read(&self.store, &Query::Members) {
            Ok(QueryReply::Members(members)) => members,
            Ok(_) | Err(_) => Vec::new(),
        }
    }

    fn conditions(&self) -> ClusterConditions {
        match self.machine.read(&self.store, &Query::Conditions) {
            Ok(QueryReply::Conditions(conditions)) => conditions,
            Ok(_) | Err(_) => ClusterConditions::default(),
        }
    }

    fn invitations(&self) -> Vec<Invitation> {
        match self.machine.read(&self.store, &Query::Invitations) {
            Ok(QueryReply::Invitations(invitations)) => invitations,
            Ok(_) | Err(_) => Vec::new(),
        }
    }
}

fn update_if_new<T>(fact: &mut T, new: Option<T>) {
    if let Some(new) = new {
        *fact = new;
    }
}
