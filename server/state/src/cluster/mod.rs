//! Data about the cluster itself: members, sites, invitations and alarms.

pub(crate) mod conditions;
pub(crate) mod imported;
pub(crate) mod invitations;
pub(crate) mod membership;
pub(crate) mod sites;
