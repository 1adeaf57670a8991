//! Deliberate bugs in code that the simulator does not run. `tests/planted-members.sh` checks that end-to-end tests find
//! them.

/// Returns true if the environment names this bug. Always false without the feature `plant`, which no release has.
pub fn planted(name: &str) -> bool {
    cfg!(feature = "plant") && std::env::var("PLANTED_BUG").is_ok_and(|bug| bug == name)
}
