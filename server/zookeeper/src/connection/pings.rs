//! Pings that overtake waiting requests. Otherwise a client would give up a living session because the member is busy.

use super::{OUTPUT_BYTES_MAX, ZooKeeperClientConnection};
use crate::request::opcode;
use crate::response::{self, code};

impl ZooKeeperClientConnection {
    /// Returns the position of the oldest waiting ping, and the time at which it overtakes.
    pub(super) fn next_ping(&self) -> Option<(usize, u64)> {
        if self.open_pings == 0
            || self.end.is_some()
            || self.output.len() >= OUTPUT_BYTES_MAX
            || self.is_closing()
        {
            return None;
        }
        let position = self.waiting.iter().position(|open| open.request.opcode == opcode::PING)?;
        Some((position, self.waiting[position].arrived_us + self.connect.timeout_ms * 1_000 / 6))
    }

    /// Answers the pings that have waited for a sixth of the timeout. Like all output, the replies need a recent
    /// keep-alive. They show no new zxid, because the client may still lack events up to it.
    pub(super) fn answer_late_pings(&mut self, now_us: u64) {
        while let Some((position, due_us)) = self.next_ping()
            && due_us <= now_us
            && let Some(ping) = self.waiting.remove(position)
        {
            response::put_frame(&mut self.output, |out| {
                response::put_header(out, ping.request.xid, self.connect.seen, code::OK);
            });
            self.count_reply(&ping, now_us);
        }
    }

    /// Notes that the client takes its output. While its pings are not read, that is its sign of life.
    pub(crate) fn note_reading(&mut self, now_us: u64) {
        self.liveness.hear(now_us);
    }
}
