//! Checks of clusters with several sites, whose history is a [tree](crate::timeline_tree).
//!
//! | promise | check |
//! | --- | --- |
//! | a following site has the leading site's state of an earlier moment | [`timeline_agreement`] |
//! | the reported lag is an upper bound | [`lag_is_upper_bound`], [`covered_survives`] |
//! | a covered write survives the loss of a site | [`covered_survives`] |
//! | only a failover loses writes, and it states which | [`loss_is_stated`] |
//! | a newer timeline has higher revisions and tokens, and the older one stops | [`forward_only`] |
//! | two holders of a lock never trust it at once, if the old site is dead | [`one_trusted_holder`] |

pub mod covered_survives;
pub mod forward_only;
pub mod lag_is_upper_bound;
pub mod loss_is_stated;
pub mod one_trusted_holder;
pub mod timeline_agreement;
