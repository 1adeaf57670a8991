//! Sites and timelines in words.
//!
//! ```text
//! site-add NAME      site-rename FROM TO      count NODE      resume      succeeded TIMELINE
//! failover TIMELINE site=N voters=NODE,… [learners=NODE,…] [pause=MS]
//! invite NAME site=N      alarm NODE
//! ```

use super::words::{Fault, Words};
use oarlock_types::command::{Alarm, AlarmKind, InvitationOp, NewInvitation};
use oarlock_types::site::{SiteId, SiteOp, SiteRecord, Timeline};
use oarlock_types::{Command, MemberId};

/// Parses a command on sites, or one whose records a failover removes.
pub fn command(verb: &str, words: &mut Words) -> Result<Option<Command>, Fault> {
    Ok(Some(Command::Site(match verb {
        "site-add" => SiteOp::Add { name: words.text()? },
        "site-rename" => SiteOp::Rename { from: words.text()?, to: words.text()? },
        "count" => SiteOp::Count { node: MemberId(words.value()?) },
        "resume" => SiteOp::Resume,
        "succeeded" => SiteOp::Succeeded { by: Timeline(words.value()?) },
        "failover" => {
            let (site, pause_ms) = (site(words)?, words.option_value("pause")?.unwrap_or(0));
            let (voters, learners) = (members(words, "voters")?, members(words, "learners")?);
            let timeline = Timeline(words.value()?);
            let (cluster_id, conf_state) = (1000 + timeline.get(), format!("timeline {timeline}").into());
            SiteOp::Failover { timeline, site, cluster_id, conf_state, voters, learners, pause_ms }
        }
        "invite" => {
            let (site, name) = (site(words)?, words.text()?);
            let peer_urls = vec![format!("http://{name}")];
            let invite = NewInvitation { name, peer_urls, site, ..NewInvitation::default() };
            return Ok(Some(Command::Invitation(InvitationOp::Invite(invite))));
        }
        "alarm" => {
            let alarm = Alarm { node: MemberId(words.value()?), kind: AlarmKind::NoSpace };
            return Ok(Some(Command::SetAlarm { alarm, raised: true }));
        }
        _ => return Ok(None),
    })))
}

/// Takes the option `site=N`.
pub fn site(words: &mut Words) -> Result<SiteId, Fault> {
    Ok(SiteId(words.option_value("site")?.unwrap_or(0)))
}

/// Takes an option with a list of members.
pub fn members(words: &mut Words, option: &str) -> Result<Vec<MemberId>, Fault> {
    let list: String = words.option_value(option)?.unwrap_or_default();
    list.split_terminator(',').map(|node| Ok(MemberId(node.parse()?))).collect()
}

/// The site record, with a line for each break.
pub fn show(sites: &SiteRecord) -> String {
    let counted: Vec<u64> = sites.counted.iter().map(|node| node.get()).collect();
    let former: Vec<u64> = sites.former_members.iter().map(|member| member.node.get()).collect();
    let mut text = format!(
        "{} leading={} timeline={} counted={counted:?} former={former:?} pause={}ms",
        sites.names.join(","),
        sites.name(sites.leading),
        sites.timeline,
        sites.pause_ms
    );
    text.extend(sites.succeeded_by.map(|by| format!(" succeeded by {by}")));
    text.extend(sites.breaks.iter().map(|one| {
        format!(
            "\n  break {}>{} after entry {} rev {} at {}ms in cluster {}",
            one.timeline, one.next, one.index, one.revision, one.stamp_ms, one.cluster_id
        )
    }));
    text
}
