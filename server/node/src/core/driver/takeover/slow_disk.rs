//! Transfer of the leadership by a leader whose own disk hangs or cannot keep up. A disk that is merely slow is no
//! reason, because the leader does not wait for it.

use crate::core::driver::RaftDriver;
use crate::core::io::Now;

impl RaftDriver {
    /// Records whether committed entries wait because the disk of the state cannot keep up. A halt counts the same.
    pub fn note_state_waits(&mut self, now: Now, waits: bool) {
        let waits = waits || self.options.halt_before.is_some();
        let since_us = &mut self.takeover.state_waits_since_us;
        *since_us = waits.then(|| since_us.unwrap_or(now.mono_us));
    }

    /// Transfers the leadership if the disk is the obstacle. Must be called in each round.
    pub(in crate::core::driver) fn hand_over_if_disk_stalls(&mut self, now: Now) {
        if self.leads() && !self.is_installing() {
            self.hand_over_if_sync_hangs(now);
            self.hand_over_if_state_waits(now);
            self.hand_over_if_log_is_exhausted();
        }
    }

    /// Transfers the leadership if one sync of the log takes longer than an election timeout. With such a disk, the
    /// leader can neither change the members nor commit without all other voters of a cluster of three.
    fn hand_over_if_sync_hangs(&mut self, now: Now) {
        let Some(sync) = &mut self.running_sync else { return };
        if now.mono_us <= sync.hand_over_us {
            return;
        }
        // If no member can take over, the leader tries again after the same time.
        sync.hand_over_us = now.mono_us + self.options.election_us();
        let took_ms = (now.mono_us - sync.began_us) / 1_000;
        let Some(successor) = self.hand_over_without_lag(now) else { return };
        match successor {
            Ok(to) => slog::warn!(self.logger, "the disk stalled, leadership is handed over";
                "took_ms" => took_ms, "to" => %to),
            Err(reason) => slog::warn!(self.logger, "the disk stalled, and nobody can take over";
                "took_ms" => took_ms, "reason" => %reason),
        }
    }

    /// Transfers the leadership to a voter whose state keeps up, if this member's state has fallen behind.
    fn hand_over_if_state_waits(&mut self, now: Now) {
        let Some(since_us) = self.takeover.state_waits_since_us else { return };
        let waited_us = now.mono_us.saturating_sub(since_us);
        let is_halted = self.options.halt_before.is_some();
        if !is_halted && waited_us < self.takeover.patience.state_us(now.mono_us) {
            return;
        }
        let recent_us = now.mono_us.saturating_sub(self.options.tick_us());
        let pings = self.takeover.received.iter();
        let mut keeping_up = pings.filter(|(_, (at_us, ping))| *at_us >= recent_us && !ping.state_waits);
        if let Some((to, _)) = keeping_up.find(|(to, _)| self.replica.transfer_leader(**to).is_ok()) {
            if is_halted {
                slog::warn!(self.logger, "this member has halted, leadership is handed over"; "to" => %to);
                return;
            }
            slog::warn!(self.logger, "the disk cannot keep up, leadership is handed over";
                "waited_ms" => waited_us / 1_000, "to" => %to);
            self.takeover.patience.double(now.mono_us);
        }
    }
}
