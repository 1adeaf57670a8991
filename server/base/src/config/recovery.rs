//! Settings that go with `--force-new-cluster`.

use super::{ConfigError, Settings, units};
use oarlock_types::Timeline;

/// The operator's choices for a forced recovery. Other starts ignore them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoverySettings {
    /// Length of the pause, in milliseconds.
    pub pause_ms: Option<u64>,
    /// Last timeline that any cluster with this data has used.
    pub above: Option<Timeline>,
}

impl RecoverySettings {
    pub(super) fn from_settings(settings: &Settings) -> Result<Self, ConfigError> {
        let above = settings.recover_above.map(Timeline);
        if above > Some(Timeline::NAMED_MAX) {
            let what =
                format!("is too high; give a timeline, at most {}, not a revision", Timeline::NAMED_MAX);
            return Err(ConfigError::bad("recover-above", what));
        }

        let seconds = settings.recover_pause.as_deref().map(units::seconds).transpose();
        let seconds =
            seconds.map_err(|advice| ConfigError::bad("recover-pause", format!("is no time; {advice}")))?;
        Ok(Self { pause_ms: seconds.map(|seconds| seconds.saturating_mul(1_000)), above })
    }
}
