//! Progress frames: they tell a client how far a watch is when there are no events.

use super::WatchId;
use super::hub::{AddressedFrame, Hub, WATCHES_PER_TURN};
use super::subscription::{WatchState, frame_bytes};
use crate::core::request::{Origin, WatchFrame};

impl Hub {
    /// Requests a progress frame for every watch of the connection. Synced watches send it at once, the others as
    /// soon as they are synced. A watch that starts at a future revision sends it only after that revision.
    pub fn request_progress(&mut self, conn: u64, out: &mut Vec<AddressedFrame>) {
        let has_credit = self.connections.may_send(conn, &*self.room);
        for id in self.connections.watches(conn) {
            if let Some(watch) = self.watches.get_mut(&id) {
                watch.wants_progress = true;
            }
            // Otherwise each request of a client that does not read would queue a frame for each of its watches.
            if !has_credit {
                self.fall_behind(id);
            }
            self.send_owed_progress(id, out);
        }
    }

    /// Requests a single progress frame for all watches of the connection, under the tag of `origin`. It is sent as
    /// soon as all of them are synced, and never if there are none. Each tick checks this, so it costs nothing when a
    /// watch catches up, however many there are.
    pub fn request_conn_progress(&mut self, origin: Origin, out: &mut Vec<AddressedFrame>) {
        self.conn_progress.insert(origin.conn, origin.tag);
        self.send_owed_conn_progress(origin.conn, out);
    }

    fn send_owed_conn_progress(&mut self, conn: u64, out: &mut Vec<AddressedFrame>) {
        let through = self.through;
        let has_all = |id: &WatchId| {
            let watch = self.watches.get(id);
            watch.is_none_or(|watch| watch.state == WatchState::Synced && watch.start <= through.next())
        };
        if !self.connections.watches_of(conn).all(has_all) {
            return;
        }
        let is_used = self.connections.watches_of(conn).next().is_some();
        if let Some(tag) = self.conn_progress.remove(&conn).filter(|_| is_used) {
            let frame = WatchFrame::Progress { through };
            self.connections.spend(conn, frame_bytes(&frame));
            out.push((Origin { conn, tag }, frame));
        }
    }

    /// Sends the requested progress frame if the watch is synced.
    pub(super) fn send_owed_progress(&mut self, id: WatchId, out: &mut Vec<AddressedFrame>) {
        let through = self.through;
        let Some(watch) = self.watches.get_mut(&id) else {
            return;
        };
        let is_synced = watch.state == WatchState::Synced;
        let is_synced = is_synced || oarlock_state::planted("progress_too_early");
        if watch.wants_progress && is_synced && watch.start <= through.next() {
            watch.wants_progress = false;
            self.send(id, WatchFrame::Progress { through }, out);
        }
    }

    /// Advances the clock, and sends progress frames to watches that want them and got nothing for a while.
    pub fn tick(&mut self, now_us: u64, out: &mut Vec<AddressedFrame>) {
        self.now_us = now_us;
        let waiting: Vec<u64> = self.conn_progress.keys().copied().collect();
        for conn in waiting {
            self.send_owed_conn_progress(conn, out);
        }
        for _ in 0..WATCHES_PER_TURN {
            let due = self.progress.first().copied().filter(|(due, _)| *due <= now_us);
            let Some((due_us, id)) = due else { break };
            self.progress.remove(&(due_us, id));
            let Some(watch) = self.watches.get_mut(&id) else {
                continue;
            };
            let quiet_until_us = watch.sent_us + self.options.progress_us;
            if quiet_until_us > now_us {
                watch.progress_due_us = quiet_until_us;
                self.progress.insert((quiet_until_us, id));
                continue;
            }
            watch.progress_due_us = now_us + self.options.progress_us;
            self.progress.insert((watch.progress_due_us, id));
            if self.connections.may_send(watch.origin.conn, &*self.room) {
                watch.wants_progress = true;
                self.send_owed_progress(id, out);
            }
        }
    }
}
