//! quota: limits the keys below a prefix, subtrees of znodes, and the sessions of a user.

use crate::args::{CommonArgs, QuotaKind, QuotaOfArgs, QuotaVerb, SetQuotaArgs};
use crate::error::CommandError;
use crate::output::{self, say};
use crate::table;
use oarlock_client::wire::{Quota, QuotaOf, SetQuotaRequest, quota_of::Of};
use serde_json::{Map, Value, json};
use std::process::ExitCode;

/// Runs a verb on quotas.
pub async fn run(common: &CommonArgs, verb: QuotaVerb) -> Result<ExitCode, CommandError> {
    match verb {
        QuotaVerb::Set(args) => set(common, args).await,
        QuotaVerb::Ls => ls(common).await,
        QuotaVerb::Remove(args) => {
            let of = quota_target(&args)?;
            common.connect().await?.remove_quota(of.clone()).await?;
            if common.is_json() {
                let mut document = target_json(&of);
                document.insert("removed".into(), json!(true));
                output::print_json(&Value::Object(document));
            } else {
                say!("removed");
            }
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// The prefix, znode or user that the arguments name.
fn quota_target(args: &QuotaOfArgs) -> Result<QuotaOf, CommandError> {
    let QuotaOfArgs { kind, name } = args;
    let of = match kind {
        QuotaKind::Prefix if name.is_empty() => {
            let why = "the prefix is empty, and would be that of every key; the size of the whole state is \
                       limited by oarlockd's --quota-backend-bytes";
            return Err(CommandError::Usage(why.into()));
        }
        QuotaKind::User if name.is_empty() => {
            return Err(CommandError::Usage(
                "the user's name is empty; `oarlock quota set user NAME`".into(),
            ));
        }
        QuotaKind::Prefix => Of::Prefix(name.clone().into()),
        QuotaKind::User => Of::User(name.clone()),
        QuotaKind::Znodes if !name.starts_with('/') || name.len() > 1 && name.ends_with('/') => {
            let why = "the path of a znode begins with a slash, and does not end in one, such as /solr";
            return Err(CommandError::Usage(why.into()));
        }
        QuotaKind::Znodes => Of::Znodes(name.clone()),
    };
    Ok(QuotaOf { of: Some(of) })
}

async fn set(common: &CommonArgs, args: SetQuotaArgs) -> Result<ExitCode, CommandError> {
    let of = quota_target(&args.of)?;
    let SetQuotaArgs { keys, bytes, sessions, .. } = args;
    let wrong = match args.of.kind {
        QuotaKind::Prefix if sessions.is_some() => "a prefix has no sessions; give --keys or --bytes",
        QuotaKind::Znodes if sessions.is_some() => "sessions are limited for a user; give --keys or --bytes",
        QuotaKind::Prefix | QuotaKind::Znodes if keys.or(bytes).is_none() => {
            "give a limit: --keys, --bytes or both"
        }
        QuotaKind::User if keys.or(bytes).is_some() => {
            "a user's quota is for sessions; keys are limited below a prefix: `oarlock quota set prefix /app/`"
        }
        QuotaKind::User if sessions.is_none() => "give a limit: --sessions",
        QuotaKind::Prefix | QuotaKind::User | QuotaKind::Znodes => "",
    };
    if !wrong.is_empty() {
        return Err(CommandError::Usage(wrong.into()));
    }
    let client = common.connect().await?;
    let request =
        SetQuotaRequest { of: Some(of.clone()), keys_max: keys, bytes_max: bytes, sessions_max: sessions };
    client.set_quota(request).await?;
    let quotas = client.quotas().await?;
    // Somebody else may have removed the quota already.
    let Some(quota) = quotas.iter().find(|quota| quota.of.as_ref() == Some(&of)) else {
        return Err(CommandError::NotFound("the quota was removed again by somebody else".into()));
    };
    if common.is_json() {
        output::print_json(&as_json(quota));
    } else {
        show(std::slice::from_ref(quota));
    }
    Ok(ExitCode::SUCCESS)
}

async fn ls(common: &CommonArgs) -> Result<ExitCode, CommandError> {
    let quotas = common.connect().await?.quotas().await?;
    if common.is_json() {
        quotas.iter().map(as_json).for_each(|quota| output::print_json(&quota));
    } else if quotas.is_empty() {
        eprintln!("there are no quotas; `oarlock quota set -h` says how to make one");
    } else {
        show(&quotas);
    }
    Ok(ExitCode::SUCCESS)
}

fn show(quotas: &[Quota]) {
    let mut table = table::with_header(&["of", "name", "keys", "bytes", "sessions", "state"]);
    for quota in quotas {
        let of = quota.of.as_ref().and_then(|of| of.of.as_ref());
        let limits_data = matches!(of, Some(Of::Prefix(_) | Of::Znodes(_)));
        let used = |used: u64, max: Option<u64>, shown: fn(u64) -> String| match max {
            Some(max) => format!("{} of {}", shown(used), shown(max)),
            None => shown(used),
        };
        let (kind, name) = match of {
            Some(Of::Prefix(prefix)) => ("prefix", output::escaped(prefix)),
            Some(Of::User(user)) => ("user", output::escaped(user.as_bytes())),
            Some(Of::Znodes(path)) => ("znodes", output::escaped(path.as_bytes())),
            None => ("", String::new()),
        };
        let of_data = |text: String| if limits_data { text } else { String::new() };
        let sessions = used(quota.sessions_used, quota.sessions_max, |count| count.to_string());
        table.add_row([
            kind.to_owned(),
            name,
            of_data(used(quota.keys_used, quota.keys_max, |count| count.to_string())),
            of_data(used(quota.bytes_used, quota.bytes_max, output::human_bytes)),
            if limits_data { String::new() } else { sessions },
            state(quota).to_owned(),
        ]);
    }
    table::print(table, &[]);
}

fn state(quota: &Quota) -> &'static str {
    let is_full = |used: u64, max: Option<u64>| max.is_some_and(|max| used >= max);
    let full = is_full(quota.keys_used, quota.keys_max)
        || is_full(quota.bytes_used, quota.bytes_max)
        || is_full(quota.sessions_used, quota.sessions_max);
    match full {
        _ if quota.counting => "counting",
        true => "full",
        false => "ok",
    }
}

/// The prefix, znode or user of a quota as JSON.
fn target_json(of: &QuotaOf) -> Map<String, Value> {
    let mut object = Map::new();
    match &of.of {
        Some(Of::Prefix(prefix)) => output::insert_bytes(&mut object, "prefix", prefix),
        Some(Of::User(user)) => drop(object.insert("user".into(), json!(user))),
        Some(Of::Znodes(path)) => drop(object.insert("znodes".into(), json!(path))),
        None => {}
    }
    object
}

fn as_json(quota: &Quota) -> Value {
    let mut object = quota.of.as_ref().map(target_json).unwrap_or_default();
    let sides = [
        ("keys", quota.keys_used, quota.keys_max),
        ("bytes", quota.bytes_used, quota.bytes_max),
        ("sessions", quota.sessions_used, quota.sessions_max),
    ];
    let is_user = object.contains_key("user");
    for (side, used, max) in sides.into_iter().filter(|(side, ..)| (*side == "sessions") == is_user) {
        object.insert(side.into(), json!({ "used": used, "max": max }));
    }
    object.insert("state".into(), json!(state(quota)));
    Value::Object(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_read_what_is_used_and_what_may_be() {
        let of = QuotaOf { of: Some(Of::Prefix("/app/".into())) };
        let quota =
            Quota { of: Some(of), keys_max: Some(3), keys_used: 3, bytes_used: 70, ..Quota::default() };
        let expected = json!({
            "prefix": "/app/",
            "keys": { "used": 3, "max": 3 },
            "bytes": { "used": 70, "max": null },
            "state": "full",
        });
        assert_eq!(as_json(&quota), expected);
        assert_eq!(state(&Quota { counting: true, ..quota }), "counting");
    }
}
