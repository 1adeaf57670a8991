//! Frames that arrive at a ZooKeeper client. Each is checked at once, against the log that was committed until then.

use super::MemberOutput;
use super::client::ZooKeeperClient;
use super::wire::{self, EVENT_XID, NO_NODE, SYSTEM_ERROR, ZnodeWriteKind, ZooKeeperCall};
use crate::checks::session_not_early::Promise;
use crate::checks::zookeeper::writes::{self, Handshake};
use crate::checks::{Checked, Violation};
use crate::sim::queue::MS;
use crate::sim::run::SKEW_PPM;
use crate::sim::world::World;
use oarlock_types::tree::jute::{JuteReader, MalformedJute};

impl From<MalformedJute> for Violation {
    fn from(_: MalformedJute) -> Self {
        wrong("a member has sent a malformed frame".to_owned())
    }
}

fn wrong(what: String) -> Violation {
    Violation::new("zookeeper_replies", what)
}

impl ZooKeeperClient {
    pub(super) fn receive(&mut self, world: &mut World, output: &MemberOutput) -> Checked {
        let conn = output.conn;
        if output.bytes.is_empty() {
            self.link.take_if(|link| link.conn == conn);
        }
        world.zookeeper.tree.follow(&world.ledger.events);
        let mut frames = JuteReader::new(output.bytes.clone());
        while let Some(link) = self.link.as_mut().filter(|link| link.conn == conn && !frames.is_empty()) {
            link.heard = world.queue.now();
            let frame = &mut JuteReader::new(frames.bytes()?);
            let checked = if std::mem::replace(&mut link.is_attached, true) {
                self.take_frame(world, frame)
            } else {
                self.take_handshake(world, frame, output)
            };
            checked.map_err(|found| found.at(format_args!("connection {conn}")))?;
        }
        if self.link.as_ref().is_some_and(|link| link.conn == conn) {
            // No server knows how long its bytes travel, so the promise counts from their departure. It rests on two
            // clocks, the member's and the leader's.
            let valid_for = self.timeout * 2 / 3 - self.timeout * SKEW_PPM / 1_000_000;
            let answered = world.queue.now();
            world.promises.push(Promise { session: self.session.id, sent: output.sent, answered, valid_for });
        }
        Ok(())
    }

    fn take_handshake(
        &mut self,
        world: &mut World,
        frame: &mut JuteReader,
        output: &MemberOutput,
    ) -> Checked {
        let _protocol_version = frame.int()?;
        let timeout_ms = u64::from(frame.int()?.cast_unsigned());
        let session = frame.long()?.cast_unsigned();
        let asked = self.session.id;
        world
            .trace
            .note(format_args!("zookeeper {} asked for session {asked}, and has {session}", output.conn));
        if timeout_ms == 0 {
            let has_ended = world.ledger.ends.iter().any(|end| end.session == asked);
            let may_end = self.session.is_closing || !world.settings.enabled.is_empty();
            if !(has_ended && may_end) {
                return Err(wrong(format!("session {asked} is called expired; it has ended: {has_ended}")));
            }
            world.stats.count("zookeeper: told of an expiry");
            self.die();
            return Ok(());
        }
        if (asked != 0 && session != asked) || timeout_ms != self.timeout / MS {
            return Err(wrong(format!("session {asked} was continued as {session}, with {timeout_ms} ms")));
        }
        world.stats.count(if asked == 0 { "zookeeper: sessions opened" } else { "zookeeper: reattached" });
        world.zookeeper.handshakes.push(Handshake {
            session,
            conn: output.conn,
            revision: output.attached_at,
        });
        self.session.id = session;
        self.session.secret = frame.bytes()?;
        let watches = self.session.observer.reconnect();
        if !watches.is_empty() {
            self.send(world, vec![ZooKeeperCall::SetWatches { seen: self.session.zxid, watches }], 0);
        }
        Ok(())
    }

    fn take_frame(&mut self, world: &mut World, frame: &mut JuteReader) -> Checked {
        let xid = frame.int()?;
        let zxid = frame.long()?;
        let code = frame.int()?;
        world.trace.note(format_args!("zookeeper session {} gets {xid} at {zxid}: {code}", self.session.id));
        if xid == EVENT_XID {
            world.stats.count(if zxid < 0 { "zookeeper: missed events" } else { "zookeeper: events" });
            return self.session.observer.event(&world.zookeeper.tree, &wire::event(frame, zxid)?);
        }
        let answered = self.link.as_mut().and_then(|link| {
            // Only pings may overtake.
            let position = link.pending.iter().position(|(sent, _)| xid != wire::PING_XID || *sent == xid)?;
            link.pending.remove(position)
        });
        let call = match answered {
            Some((expected, call)) if expected == xid => call,
            next => return Err(wrong(format!("request {xid} is answered, and the next one is {next:?}"))),
        };
        let zxid = zxid.cast_unsigned();
        if zxid < self.session.zxid {
            return Err(wrong(format!("{call:?} has zxid {zxid}, after {}", self.session.zxid)));
        }
        self.session.zxid = zxid;
        world.zookeeper.known = world.zookeeper.known.max(zxid);
        self.take_reply(world, call, (zxid, code), frame)
    }

    fn take_reply(
        &mut self,
        world: &mut World,
        call: ZooKeeperCall,
        (zxid, code): (u64, i32),
        body: &mut JuteReader,
    ) -> Checked {
        let tree = &world.zookeeper.tree;
        let observer = &mut self.session.observer;
        match (call, code) {
            (ZooKeeperCall::Write { number, .. }, SYSTEM_ERROR)
                if world.zookeeper.writes[number].may_fail =>
            {
                world.stats.count("zookeeper: writes without space");
                world.zookeeper.writes[number].has_failed = true;
                Ok(())
            }
            (ZooKeeperCall::Write { number, kind, .. }, _) => {
                world.stats.count("zookeeper: writes");
                let is_multi = matches!(kind, ZnodeWriteKind::Delete) && code == 0;
                let code = if is_multi { wire::multi_code(body)? } else { code };
                let revision = writes::check_answer(&world.ledger.executions, number, code)?;
                if code == 0 && zxid != revision {
                    return Err(wrong(format!(
                        "write {number} made revision {revision}, and has zxid {zxid}"
                    )));
                }
                observer.shows(tree, revision)
            }
            (ZooKeeperCall::Read(read), 0 | NO_NODE) => {
                world.stats.count("zookeeper: reads");
                let found = if code == 0 { Some(wire::znode(body, read.part)?) } else { None };
                observer.read(tree, &read, zxid, found.as_ref())
            }
            (ZooKeeperCall::Sync { known }, 0) if zxid >= known => {
                self.is_done = world.healing;
                observer.shows(tree, zxid)
            }
            (ZooKeeperCall::SetWatches { .. }, 0) => observer.renewed(tree, zxid),
            (ZooKeeperCall::WatchSubtree(top), 0) => observer.watch_subtree(tree, top.into(), zxid),
            (ZooKeeperCall::Ping, 0) => {
                world.stats.count("zookeeper: pings");
                Ok(())
            }
            (ZooKeeperCall::Close, 0) => {
                world.stats.count("zookeeper: sessions closed");
                self.die();
                Ok(())
            }
            (call, _) => Err(wrong(format!("{call:?} is answered with {code} at zxid {zxid}"))),
        }
    }
}
