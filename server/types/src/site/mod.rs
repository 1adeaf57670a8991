//! Sites and timelines.
//!
//! A *site* is a place with some members of the cluster. The members of the *leading* site vote, and those of the
//! others follow as learners. A *timeline* is a history with a number. A failover ends one timeline and begins the
//! next; the revisions in between are a *break*.

mod lineage;
mod op;
mod record;
mod timeline;

pub use lineage::Lineage;
pub use op::{SiteOp, check_site_name};
pub use record::{FIRST_SITE_NAME, SiteRecord, TimelineBreak};
pub use timeline::{SiteId, Timeline};
