//! Sends the messages of members and clients, and delivers them.

use super::coverage::Feature;
use super::faults::Profile;
use super::network::PacketEndpoint;
use super::node::Checkpoint;
use super::plants;
use super::queue::{MS, Time};
use super::world::{Job, ProcessId, SimEvent, World};
use crate::checks::{Checked, Violation};
use bytes::Bytes;
use oarlock_node::core::consensus::SyncJob;
use oarlock_node::core::io::{CoreInput, CoreOutput};
use oarlock_node::core::request::{MemberRequest, Origin, RaftRole, WatchFrame};
use oarlock_node::core::watch::subscription::frame_bytes;
use oarlock_proto::unstable::peer::{Envelope, envelope::Body};
use oarlock_types::command::ClusterMember;
use oarlock_types::{MemberId, ReleaseLevel};

impl World {
    /// Carries out one output of a member's round.
    pub(super) fn effect(&mut self, alive: ProcessId, output: CoreOutput) -> Checked {
        let id = alive.node;
        if self.take_site_output(id, &output)? {
            return Ok(());
        }
        let Some(output) = self.take_socket_output(output) else { return Ok(()) };
        match output {
            CoreOutput::Send { to, envelope } => self.send_to_peer(id, to.get(), envelope),
            CoreOutput::Reply { origin, result } => {
                if let Some(at) = self.client_arrival(origin) {
                    self.queue.at(at, SimEvent::Answer { conn: origin.conn, tag: origin.tag, result });
                }
            }
            CoreOutput::Watch { origin, frame } => {
                if let Some(at) = self.client_arrival(origin) {
                    for frame in plants::watch_frames(frame) {
                        self.queue.at(at, SimEvent::Frame { conn: origin.conn, tag: origin.tag, frame });
                    }
                }
            }
            CoreOutput::Sync(job) => self.begin_sync(alive, job),
            CoreOutput::Flush(job) => self.begin_in_background(alive, Job::Flush(job), 20 * MS),
            CoreOutput::Apply(job) => self.begin_heavy_entry(alive, Job::Apply(job)),
            CoreOutput::Drop(spent) => drop(spent),
            // A simulated disk has no tables to compact.
            CoreOutput::RecoverDiskSpace { .. } => {}
            CoreOutput::Checkpoint => self.begin_in_background(alive, Job::Checkpoint, 50 * MS),
            CoreOutput::Install { index } => self.begin_in_background(alive, Job::Install(index), 50 * MS),
            CoreOutput::SendSnapshot { to, index, message } => self.send_snapshot(alive, to, index, message),
            // No scenario enables authentication, and the APIs that check it are not simulated. The first message of a
            // connection has the release level, and no member returns to an earlier release in the simulation.
            CoreOutput::Cluster(cluster) => self.members_told(id, cluster.members.clone()),
            CoreOutput::Sites(_) => {}
            CoreOutput::Remember { memory, is_urgent: _ } => {
                self.nodes.entry(id).and_modify(|node| node.memory = *memory);
            }
            CoreOutput::Role { role, term, leader } => {
                self.trace.note(format_args!("role {id} {role:?} term {term} leader {leader}"));
                self.leaders.remove(&id);
                if role == RaftRole::Leader {
                    self.leaders.insert(id, term);
                    self.stats.count("consensus: elections");
                    self.coverage.met(Feature::LeaderChange, self.queue.now());
                    if self.accidents.is_forked(id) {
                        // Two groups in one timeline use the same terms.
                        return Ok(());
                    }
                    if self.sites.is_some() {
                        return self.ledger.elections.leads(id, term);
                    }
                    let voters = self.members.iter().filter(|member| !member.learner).count();
                    self.ledger.elections.elected(id, term, voters)?;
                    return self.ledger.elections.leads(id, term);
                }
            }
            CoreOutput::Removed => {
                self.stats.count("membership: removed member stopped");
                self.stop_for_good(id);
            }
            CoreOutput::Stopped => self.stats.count("process: stopped"),
            CoreOutput::Diverged { index, sources } => return self.begin_rebuild(id, index, sources),
        }
        Ok(())
    }

    fn begin_heavy_entry(&mut self, alive: ProcessId, job: Job) {
        let end = self.queue.now() + self.chance.exponential(20 * MS) + MS;
        let earliest = self.process(alive.node).map_or(0, |process| process.overload.heavy_entries_end());
        self.queue.at(end.max(earliest), SimEvent::Job(alive, job));
    }

    /// Begins a job that ends after the earlier ones of its process, as on the server's background thread.
    fn begin_in_background(&mut self, alive: ProcessId, job: Job, mean: Time) {
        let mut end = self.queue.now() + self.chance.exponential(mean) + MS;
        if let Some(process) = self.nodes.get_mut(&alive.node).and_then(|node| node.process.as_mut()) {
            end = end.max(process.background_busy_until + 1);
            process.background_busy_until = end;
        }
        self.queue.at(end, SimEvent::Job(alive, job));
    }

    fn begin_sync(&mut self, alive: ProcessId, job: SyncJob) {
        let slow = self.slow.get(&alive.node).is_some_and(|until| *until > self.queue.now());
        let extra = if slow { self.chance.exponential(200 * MS) } else { 0 };
        let delay = 20 + self.chance.exponential(400) + extra;
        let process = self.nodes.get(&alive.node).and_then(|node| node.process.as_ref());
        let earliest = process.map_or(0, |process| process.syncs_hang_until);
        self.queue.at(earliest.max(self.queue.now() + delay), SimEvent::Job(alive, Job::Sync(job)));
    }

    /// Finishes background work of a member.
    pub(super) fn job(&mut self, alive: ProcessId, job: Job) -> Checked {
        if !self.lives(alive) {
            return Ok(());
        }
        let id = alive.node;
        match job {
            Job::Sync(job) => match job.run() {
                Ok(done) => self.input(id, CoreInput::Synced(done)),
                Err(error) => return self.round_failed(id, &error.to_string()),
            },
            Job::Flush(job) => match job.run() {
                Ok(done) => {
                    self.stats.count("storage: flushes");
                    self.trace.note(format_args!("flushed {id} {done:?}"));
                    self.coverage.met(Feature::Flush, self.queue.now());
                    self.input(id, CoreInput::Flushed(done));
                }
                Err(error) => return self.round_failed(id, &error.to_string()),
            },
            Job::Apply(job) => {
                self.stats.count("state: entries applied beside the rounds");
                self.input(id, CoreInput::Applied(job.run()));
            }
            Job::Checkpoint => {
                let meta = self.nodes.get_mut(&id).and_then(super::node::Node::take_checkpoint);
                self.stats.count("storage: checkpoints");
                let (index, term, conf_state) =
                    meta.map_or((0, 0, Bytes::new()), |m| (m.index, m.term, m.conf_state));
                self.trace.note(format_args!("checkpoint {id} {index}"));
                self.input(id, CoreInput::Checkpointed { index, term, conf_state });
            }
            Job::Install(index) => {
                let base = self.nodes.get_mut(&id).and_then(|node| node.install(index));
                let Some(base) = base else {
                    let what = format!("member {id} installs snapshot {index}, which it does not hold");
                    return Err(Violation::new("snapshot", what));
                };
                self.stats.count("snapshot: installed");
                self.coverage.met(Feature::SnapshotInstall, self.queue.now());
                self.trace.note(format_args!("installed {id} {index}"));
                self.applied.insert(id, index);
                self.note_loaded_state(id);
                self.judge_copied_state(id);
                if self.chance.one_in(8) {
                    // The power fails after the state was replaced and before the log is reset, which is the worst
                    // moment.
                    self.stats.count("fault: power cut between install and log reset");
                    return self.crash(id, false);
                }
                self.input(id, CoreInput::Installed { index, base });
            }
        }
        Ok(())
    }

    fn send_to_peer(&mut self, from: u64, to: u64, envelope: Envelope) {
        // The transport delivers each message once, and forwarded proposals rely on it. Only Raft messages may be late
        // or duplicated.
        let loose = matches!(envelope.body, Some(Body::Raft(_)));
        self.stats.count(kind(&envelope));
        let now = self.queue.now();
        let arrivals = self.network.route(
            now,
            PacketEndpoint::Node(from),
            PacketEndpoint::Node(to),
            loose,
            &mut self.chance,
        );
        let cluster_id = self.nodes[&from].cluster_id;
        let down = !self.runs_in(to, cluster_id);
        if (arrivals.is_empty() || down) && self.chance.one_in(4) {
            self.input(from, CoreInput::Unreachable(MemberId(to)));
        }
        for at in arrivals {
            self.queue.at(at, SimEvent::Peer { from, to, cluster_id, envelope: envelope.clone() });
        }
    }

    /// Returns whether a member runs, and accepts connections of this cluster.
    fn runs_in(&self, id: u64, cluster_id: u64) -> bool {
        let accepts = |own: u64| own == cluster_id || oarlock_state::planted("order_without_seal");
        self.nodes.get(&id).is_some_and(|node| node.process.is_some() && accepts(node.cluster_id))
    }

    /// Delivers a message to a member.
    pub(super) fn peer_arrives(
        &mut self,
        from: u64,
        to: u64,
        cluster_id: u64,
        envelope: Envelope,
    ) -> Checked {
        if self.settings.profile == Profile::Mistakes {
            return self.deliver_over_call(from, to, envelope);
        }
        if self.network.is_open(PacketEndpoint::Node(from), PacketEndpoint::Node(to))
            && self.runs_in(to, cluster_id)
        {
            self.trace.note(format_args!("{from} -> {to} {}", kind(&envelope)));
            if let Some(Body::Forward(_)) = envelope.body {
                self.coverage.met(Feature::ForwardedWrite, self.queue.now());
            }
            self.greet(from, to);
            self.input(to, CoreInput::Peer { from: MemberId(from), envelope });
        }
        Ok(())
    }

    /// Connects a process to all members that it reaches, which exchanges their release levels. Returns the members
    /// whose machines refuse the connection.
    pub(super) fn greet_all(&mut self, id: u64) -> Vec<u64> {
        if self.settings.profile == Profile::Mistakes {
            self.update_calls(id);
            return Vec::new();
        }
        let others: Vec<u64> = self.nodes.keys().copied().filter(|other| *other != id).collect();
        let mut refusing = Vec::new();
        for other in others {
            let (here, there) = (PacketEndpoint::Node(id), PacketEndpoint::Node(other));
            let is_open = self.network.is_open(here, there) && self.network.is_open(there, here);
            if is_open && self.runs_in(other, self.nodes[&id].cluster_id) {
                self.greet(other, id);
                self.greet(id, other);
            } else if is_open {
                refusing.push(other);
            }
        }
        refusing
    }

    /// Delivers the release level of a process, unless the receiver knows it already.
    fn greet(&mut self, from: u64, to: u64) {
        let Some((life, level)) = self.nodes.get(&from).map(|node| (node.life, node.program)) else { return };
        let process = self.nodes.get_mut(&to).and_then(|node| node.process.as_mut());
        if process.is_some_and(|process| process.greeted.insert(from, life) != Some(life)) {
            self.input(to, CoreInput::Handshake { node: MemberId(from), level: Some(level) });
            let answers = level >= ReleaseLevel::PREVIOUS;
            self.input(to, CoreInput::AnswersPings { node: MemberId(from), answers });
        }
    }

    fn send_snapshot(&mut self, from: ProcessId, to: MemberId, index: u64, message: Bytes) {
        let checkpoint = self.nodes.get(&from.node).and_then(|node| node.checkpoint.clone());
        let now = self.queue.now();
        let arrival = self.network.stream(
            now,
            PacketEndpoint::Node(from.node),
            PacketEndpoint::Node(to.get()),
            &mut self.chance,
        );
        match (checkpoint.filter(|checkpoint| checkpoint.meta.index == index), arrival) {
            (Some(checkpoint), Some(at)) => {
                let earliest =
                    self.process(to.get()).map_or(0, |process| process.overload.snapshots_arrive());
                let at = earliest.max(at + self.chance.exponential(200 * MS));
                self.doom_snapshot(from.node, to.get(), at);
                self.stats.count("snapshot: sent");
                self.queue.at(at, SimEvent::Snapshot { from, to: to.get(), checkpoint, message });
            }
            (checkpoint, _) => {
                let reason = if checkpoint.is_none() { "snapshot: not kept" } else { "snapshot: not sent" };
                self.stats.count(reason);
                self.input(from.node, CoreInput::SnapshotSent { to, delivered: false });
            }
        }
    }

    /// Delivers a snapshot to a member. The snapshot is lost if the sender or the receiver has stopped meanwhile.
    pub(super) fn snapshot_arrives(
        &mut self,
        from: ProcessId,
        to: u64,
        checkpoint: Checkpoint,
        message: Bytes,
    ) {
        let open = self.network.is_open(PacketEndpoint::Node(from.node), PacketEndpoint::Node(to));
        let delivered = self.lives(from) && self.runs_in(to, self.nodes[&from.node].cluster_id) && open;
        let index = checkpoint.meta.index;
        self.trace.note(format_args!("snapshot {} -> {to} {index} {delivered}", from.node));
        if delivered && let Some(node) = self.nodes.get_mut(&to) {
            node.staged.insert(index, checkpoint);
            self.stats.count("snapshot: received");
            self.input(to, CoreInput::SnapshotStaged { index, message });
        }
        if self.lives(from) {
            self.input(from.node, CoreInput::SnapshotSent { to: MemberId(to), delivered });
        }
    }

    /// Returns the time at which a message arrives at a client, unless it is lost.
    pub(super) fn client_arrival(&mut self, origin: Origin) -> Option<Time> {
        let conn = *self.conns.get(&origin.conn)?;
        if conn.broken {
            return None;
        }
        let (from, to) = (PacketEndpoint::Node(conn.node), PacketEndpoint::Client(conn.client as u64));
        let at = self.network.stream(self.queue.now(), from, to, &mut self.chance);
        if at.is_none() {
            self.break_conn(origin.conn);
        }
        at
    }

    /// Delivers a request to a member.
    pub(super) fn request_arrives(&mut self, conn: u64, tag: u64, request: MemberRequest) {
        let Some(found) = self.conns.get(&conn).copied() else { return };
        let here = self.alive(found.node);
        let same = here.is_some_and(|alive| found.life.is_none_or(|life| life == alive.life));
        if found.broken || !same {
            return self.break_conn(conn);
        }
        if let (Some(found), Some(alive)) = (self.conns.get_mut(&conn), here) {
            found.life = Some(alive.life);
        }
        if found.purpose.is_some_and(|purpose| !self.admit_stream(found.node, conn, purpose)) {
            return;
        }
        if let MemberRequest::Watch(spec) = &request
            && spec.start.get() > 1
        {
            self.coverage.met(Feature::WatchResume, self.queue.now());
        }
        self.input(
            found.node,
            CoreInput::request(
                Origin { conn, tag },
                oarlock_types::Caller::Anonymous,
                Some([10, 0, 0, found.client as u8].into()),
                request,
            ),
        );
    }

    /// Delivers a frame of a watch to a client, which acknowledges it.
    pub(super) fn frame_arrives(&mut self, conn: u64, tag: u64, frame: WatchFrame) {
        if self.conns.get(&conn).is_none_or(|found| found.broken) {
            return;
        }
        let feature = match frame {
            WatchFrame::Events { .. } => Some(Feature::WatchEvents),
            WatchFrame::Resync { .. } => Some(Feature::WatchResync),
            _ => None,
        };
        if let Some(feature) = feature {
            self.coverage.met(feature, self.queue.now());
        }
        let bytes = frame_bytes(&frame);
        self.trace.note(format_args!("frame {conn}.{tag} {bytes} {}", summary(&frame)));
        if self.hand_frame(conn, tag, &frame, bytes) {
            return;
        }
        self.client(conn, |client, context| client.frame(context, conn, tag, frame));
        let delay = self.chance.exponential(5 * MS);
        self.queue.after(delay, SimEvent::Credit { conn, bytes });
    }

    /// Adopts the list of members that a member reports, and starts new members.
    fn members_told(&mut self, by: u64, members: Vec<ClusterMember>) {
        let at = self.applied.get(&by).copied().unwrap_or(0);
        if at < self.members_at {
            return;
        }
        self.members_at = at;
        for member in &members {
            let id = member.node.get();
            if !self.nodes.contains_key(&id) {
                let clock = self.draw_clock();
                self.nodes.insert(id, super::node::Node::new(id, clock));
                self.stats.count("membership: member added");
                let delay = self.chance.exponential(500 * MS);
                self.queue.after(delay, SimEvent::Start(id));
            }
        }
        self.members = members;
    }
}

/// Describes a frame briefly.
fn summary(frame: &WatchFrame) -> String {
    match frame {
        WatchFrame::Events { events, through, .. } => format!("{} events through {through}", events.len()),
        other => format!("{other:?}"),
    }
}

/// Returns the name under which a message is counted.
fn kind(envelope: &Envelope) -> &'static str {
    match &envelope.body {
        Some(Body::Raft(_)) => "message: raft",
        Some(Body::Forward(_)) => "message: forwarded writes",
        Some(Body::ForwardRefused(_)) => "message: forward refused",
        Some(Body::ReadIndex(_)) => "message: read index",
        Some(Body::ReadIndexReply(_)) => "message: read index reply",
        Some(Body::KeepAlives(_)) => "message: keep-alives",
        Some(Body::KeepAliveReplies(_)) => "message: keep-alive replies",
        Some(Body::Admin(_)) => "message: admin",
        Some(Body::AdminReply(_)) => "message: admin reply",
        Some(Body::Introduction(_)) => "message: introduction",
        Some(Body::DigestWanted(_) | Body::DigestReport(_)) => "message: digest",
        Some(Body::Space(_)) => "message: space",
        Some(Body::MarkRequest(_) | Body::MarkReply(_)) => "message: mark",
        Some(Body::RemovalAhead(_)) => "message: removal ahead",
        Some(Body::Caller(_)) => "message: standing of a caller",
        Some(Body::Ping(_)) => "message: ping",
        Some(Body::Pong(_)) => "message: pong",
        Some(Body::ChosenForTerm(_)) => "message: chosen for term",
        Some(Body::KnownCommitted(_)) => "message: known committed",
        Some(Body::SitesProgress(_)) => "message: progress of sites",
        None => "message: empty",
    }
}
