//! member invite, replace, invitations, uninvite: manage invitations of new members.

use super::cluster::is_named_site;
use super::member_removal::{self, MemberSuccessor};
use crate::args::{CommonArgs, InviteArgs, ReplaceArgs};
use crate::error::CommandError;
use crate::output::{self, say};
use crate::{table, text};
use humantime::format_duration;
use oarlock_client::Client;
use oarlock_client::wire::{Invitation, Member, NewInvitation};
use serde_json::{Value, json};
use std::time::Duration;

/// Checks the time for which an invitation is valid. The cluster would take zero for an hour.
fn check_validity(valid_for: Duration) -> Result<Duration, CommandError> {
    if valid_for.is_zero() {
        return Err(CommandError::Usage("--valid-for leaves no time to join; write 10m, for example".into()));
    }
    Ok(valid_for)
}

/// Invites a member.
pub async fn invite(common: &CommonArgs, client: &Client, args: InviteArgs) -> Result<(), CommandError> {
    let peer_urls = text::list(&args.peer_urls.join(","));
    let valid_for = check_validity(args.valid_for)?;
    let invited = match args.site {
        Some(site) => client.invite_member_at(site, args.name, peer_urls, valid_for).await?,
        None => client.invite_member(args.name, peer_urls, valid_for).await?,
    };
    print_invitation(common, &invited, &client.members().await?);
    Ok(())
}

/// Removes a member, and invites another in its place.
pub async fn replace(common: &CommonArgs, client: &Client, args: ReplaceArgs) -> Result<(), CommandError> {
    let valid_for = check_validity(args.valid_for)?;
    let id = text::member_id(client, &args.member).await?;
    let peer_urls = text::list(&args.peer_urls.join(","));
    let successor = MemberSuccessor { name: args.name.unwrap_or_default(), peer_urls, valid_for };
    let invited = member_removal::replace(client, id, successor, common.timeout).await?;
    if !common.is_json() {
        eprintln!("removed {id:x}");
    }
    print_invitation(common, &invited, &client.members().await?);
    Ok(())
}

/// Lists the invitations that can still be used.
pub async fn list(common: &CommonArgs, client: &Client) -> Result<(), CommandError> {
    let all = client.invitations().await?;
    if common.is_json() {
        output::print_json(&Value::Array(all.iter().map(as_json).collect()));
        return Ok(());
    }
    let header = ["name", "peers at", "ends in", "site"];
    let columns = header.len() - usize::from(!all.iter().any(|one| is_named_site(&one.site)));
    let mut table = table::with_header(&header[..columns]);
    for one in &all {
        table.add_row(
            &[one.name.clone(), one.peer_urls.join("\n"), time_left(one), one.site.clone()][..columns],
        );
    }
    table::print(table, &[]);
    Ok(())
}

/// Withdraws an invitation.
pub async fn withdraw(common: &CommonArgs, client: &Client, name: String) -> Result<(), CommandError> {
    client.withdraw_invitation(name.clone()).await?;
    if common.is_json() {
        output::print_json(&json!({ "withdrawn": name }));
    } else {
        say!("the invitation of {name} is withdrawn");
    }
    Ok(())
}

fn time_left(invitation: &Invitation) -> String {
    format_duration(Duration::from_secs(invitation.valid_for_ms.div_ceil(1000))).to_string()
}

fn as_json(invitation: &Invitation) -> Value {
    json!({
        "name": invitation.name,
        "peer_urls": invitation.peer_urls,
        "site": invitation.site,
        "valid_for_s": invitation.valid_for_ms.div_ceil(1000),
    })
}

/// Prints an invitation. Its secret line is alone on standard output, so that it can go into a file; the
/// advice goes to standard error.
fn print_invitation(common: &CommonArgs, invited: &NewInvitation, members: &[Member]) {
    let invitation = invited.invitation.clone().unwrap_or_default();
    if common.is_json() {
        let mut shown = as_json(&invitation);
        shown["join_token"] = json!(invited.join_token);
        shown["client_urls"] = json!(invited.client_urls);
        output::print_json(&shown);
        return;
    }
    eprintln!("{}", advice(&invitation, invited, members));
    say!("{}", invited.join_token);
}

/// Advice for the operator's next steps.
fn advice(invitation: &Invitation, invited: &NewInvitation, members: &[Member]) -> String {
    let Invitation { name, peer_urls, .. } = invitation;
    let mut parts = vec![format!(
        "{name} can join within {} with the line below. It is a secret: whoever has it can join as {name}. Put it into \
         a file on the new machine, and start the member there:\n  oarlockd --join-token-file FILE \
         --listen-client-urls URL",
        time_left(invitation)
    )];
    let is_secure = |url: &String| url.starts_with("https://");
    let host = |url: &String| host(url).to_owned();
    if peer_urls.iter().any(is_secure) {
        let hosts = peer_urls.iter().map(host).collect::<Vec<_>>().join(",");
        parts.push(format!(
            "Members speak TLS with each other, so {name} needs a certificate for {hosts}, of the same authority as \
             theirs. If that was made by `oarlock certs`, this makes it, and says which flags use it:\n  oarlock certs \
             make DIRECTORY --member {name}={hosts}\nFor a cluster of `oarlock plan`, run this instead, and apply the \
             archive with `oarlock-setup`:\n  oarlock plan DIRECTORY --add {name}={hosts}"
        ));
    } else if members.iter().flat_map(|member| &member.peer_urls).any(is_secure) {
        parts.push(format!(
            "The other members speak TLS with each other, and {name} is invited at an http:// address. Unless they \
             have --peer-tls allow, invite it again with https://"
        ));
    }
    if invited.unknown_authority {
        parts.push(format!(
            "The line does not say whom to believe, as the members do not know the authority of their certificates: \
             {name} must trust it already, or be told with --trusted-ca-file"
        ));
    }
    let is_near = |url: &String| matches!(self::host(url), "localhost" | "127.0.0.1" | "::1");
    if invited.client_urls.iter().all(is_near) && !peer_urls.iter().any(is_near) {
        parts.push(format!(
            "{name} will not reach the cluster from another machine: members tell {} as their client URLs. Start them \
             with --advertise-client-urls, and invite it again",
            invited.client_urls.join(" and ")
        ));
    }
    parts.join("\n\n") + "\n"
}

/// The host of a URL, without the brackets of an IPv6 address.
fn host(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.rsplit_once(':').map_or(rest, |(host, _)| host).trim_matches(['[', ']'])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advised(peer_url: &str, members_at: &str, client_url: &str) -> String {
        let (name, peer_urls) = ("n4".into(), vec![peer_url.into()]);
        let invitation = Invitation { name, peer_urls, valid_for_ms: 3_600_000, ..Default::default() };
        let invited = NewInvitation { client_urls: vec![client_url.into()], ..Default::default() };
        advice(&invitation, &invited, &[Member { peer_urls: vec![members_at.into()], ..Default::default() }])
    }

    #[test]
    fn what_the_new_machine_needs_is_said() {
        let plain = advised("http://10.0.0.4:2380", "http://10.0.0.1:2380", "http://10.0.0.1:2379");
        assert!(plain.contains("within 1h") && !plain.contains("TLS"), "{plain}");
        let secure = advised("https://10.0.0.4:2380", "https://10.0.0.1:2380", "https://10.0.0.1:2379");
        assert!(secure.contains("oarlock certs make DIRECTORY --member n4=10.0.0.4"), "{secure}");
        let six = advised("https://[fd00::4]:2380", "https://[fd00::1]:2380", "https://[fd00::1]:2379");
        assert!(six.contains("--member n4=fd00::4\n"), "{six}");
        let mixed = advised("http://10.0.0.4:2380", "https://10.0.0.1:2380", "https://10.0.0.1:2379");
        assert!(mixed.contains("invite it again with https://"), "{mixed}");
        let near = advised("http://10.0.0.4:2380", "http://10.0.0.1:2380", "http://localhost:2379");
        assert!(near.contains("--advertise-client-urls"), "{near}");
    }
}
