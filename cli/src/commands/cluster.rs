//! member, move-leader, compact: manage members, leadership and history.

use super::invite;
use crate::args::{CommonArgs, CompactArgs, MemberVerb, MoveLeaderArgs};
use crate::error::CommandError;
use crate::output::{self, say};
use crate::{table, text};
use oarlock_client::wire::Member;
use serde_json::{Value, json};
use std::process::ExitCode;

/// Runs a verb on members and prints the members after it.
pub async fn member(common: &CommonArgs, verb: MemberVerb) -> Result<ExitCode, CommandError> {
    if let MemberVerb::Overrule { data_dir, accept_data_loss } = verb {
        return super::overrule::run(common, &data_dir, accept_data_loss);
    }
    let client = common.connect().await?;
    let members = match verb {
        MemberVerb::Overrule { .. } => unreachable!("it needs no connection"),
        MemberVerb::Ls => client.members().await?,
        MemberVerb::Add { name, peer_urls, learner, site } => {
            let peer_urls = text::list(&peer_urls.join(","));
            let (added, members) = match site {
                Some(site) => client.add_member_at(site, name, peer_urls, learner).await?,
                None => client.add_member(name, peer_urls, learner).await?,
            };
            eprintln!("added {:x}; start it with --initial-cluster-state existing", added.id);
            members
        }
        MemberVerb::Remove { member } => {
            let id = text::member_id(&client, &member).await?;
            let members = super::member_removal::remove(&client, id, common.timeout).await?;
            if members.iter().any(|member| is_named_site(&member.site)) {
                eprintln!(
                    "if {member} was out of reach, delete its data directory before it runs again: members that have \
                    not heard of their removal can take over without the covered writes since"
                );
            }
            members
        }
        MemberVerb::Promote { member } => {
            let id = text::member_id(&client, &member).await?;
            client.promote_member(id).await?
        }
        MemberVerb::Update { member, peer_urls } => {
            let id = text::member_id(&client, &member).await?;
            client.update_member(id, text::list(&peer_urls.join(","))).await?
        }
        MemberVerb::Invite(args) => return invite::invite(common, &client, args).await.map(done),
        MemberVerb::Replace(args) => return invite::replace(common, &client, args).await.map(done),
        MemberVerb::Invitations => return invite::list(common, &client).await.map(done),
        MemberVerb::Uninvite { name } => return invite::withdraw(common, &client, name).await.map(done),
    };
    print(common, &members);
    Ok(ExitCode::SUCCESS)
}

fn done((): ()) -> ExitCode {
    ExitCode::SUCCESS
}

fn print(common: &CommonArgs, members: &[Member]) {
    if common.is_json() {
        output::print_json(&Value::Array(members.iter().map(as_json).collect()));
        return;
    }
    let has_sites = members.iter().any(|member| is_named_site(&member.site));
    let header = ["id", "name", "kind", "peers at", "clients at", "version", "site"];
    let columns = header.len() - usize::from(!has_sites);
    let mut table = table::with_header(&header[..columns]);
    for member in members {
        let row = [
            format!("{:x}", member.id),
            member.name.clone(),
            kind(member).to_owned(),
            member.peer_urls.join("\n"),
            member.client_urls.join("\n"),
            member.version.clone(),
            member.site.clone(),
        ];
        table.add_row(&row[..columns]);
    }
    table::print(table, &["version", "clients at"]);
}

/// Returns whether an operator has named the site. Tables have no column for sites until then.
pub(super) fn is_named_site(site: &str) -> bool {
    !["", "main"].contains(&site)
}

fn kind(member: &Member) -> &'static str {
    if member.learner { "learner" } else { "voter" }
}

fn as_json(member: &Member) -> Value {
    json!({
        "id": format!("{:x}", member.id),
        "name": member.name,
        "kind": kind(member),
        "peer_urls": member.peer_urls,
        "client_urls": member.client_urls,
        "version": member.version,
        "site": member.site,
    })
}

/// Moves leadership to another member.
pub async fn move_leader(common: &CommonArgs, args: MoveLeaderArgs) -> Result<ExitCode, CommandError> {
    let client = common.connect().await?;
    let target = match &args.member {
        Some(word) => text::member_id(&client, word).await?,
        None => 0,
    };
    client.move_leader(target).await?;
    if common.is_json() {
        output::print_json(&json!({ "moved": true }));
    } else if let Some(word) = &args.member {
        say!("{word} leads");
    } else {
        say!("leadership was handed over");
    }
    Ok(ExitCode::SUCCESS)
}

/// Compacts the history.
pub async fn compact(common: &CommonArgs, args: CompactArgs) -> Result<ExitCode, CommandError> {
    let revision = common.connect().await?.compact(args.revision.unwrap_or(0)).await?;
    if common.is_json() {
        output::print_json(&json!({ "revision": revision }));
    } else {
        say!("compacted; the current revision is {revision}");
    }
    Ok(ExitCode::SUCCESS)
}
