//! znode restore: reads the earlier and the present subtree, shows the [plan](super::plan), asks, and writes it.
//!
//! Each write expects the state that was shown. So the command overwrites nothing that the operator has not seen, and it
//! can be interrupted and repeated at any point.

use super::later::LaterChanges;
use super::plan::{ComparedZnodes, ZnodePlan, action};
use super::subtree::{HOW_TO_LOG_IN, LiveSubtree, ZnodeDetail};
use super::{ZnodeMap, file};
use crate::args::{CommonArgs, ZnodeRestoreArgs};
use crate::commands::bulk_write::interrupted;
use crate::commands::restore::{ask, revision_at};
use crate::error::CommandError;
use crate::output::{self, escaped_line, say};
use crate::stop::StopSignal;
use crate::text::shell_word;
use oarlock_client::wire::restore_znodes_request::Step;
use oarlock_client::wire::znode::Kind;
use oarlock_client::wire::{ErrorCode, RestoreZnodesRequest};
use serde_json::json;

/// Limit on the steps of a request, half of the server's.
const BATCH_STEPS: usize = 64;
/// Bytes after which a request gets no further steps.
const BATCH_BYTES: usize = 128 << 10;

/// A subtree from an archive, a backup or an export.
pub(super) struct SavedSubtree {
    pub(super) revision: u64,
    pub(super) znodes: ZnodeMap,
    pub(super) is_of_this_cluster: bool,
    /// The changes after `revision` that the files have.
    pub(super) later: LaterChanges,
    /// Revision up to which these are complete.
    pub(super) later_until: u64,
}

/// Runs the command.
pub(super) async fn run(common: &CommonArgs, args: &ZnodeRestoreArgs) -> Result<(), CommandError> {
    // With `| head`, the command must not end with exit code 0 before it has written the znodes.
    output::continue_without_reader();
    let subtree = LiveSubtree::connect(common, &args.znode, ZnodeDetail::WithData).await?;
    let stop = StopSignal::listen()?;
    let (previous_revision, compared) = tokio::select! {
        compared = compare(&subtree, args, &stop) => compared?,
        () = stop.requested() => return Err(interrupted()),
    };
    let plan = compared.plan(args);
    check(&compared, &plan, args)?;
    subtree.check_parent().await?;

    let path = shell_word(&args.znode.path);
    let revision = compared.revision;
    let [create, update, delete] = plan.counts();
    print_plan(common, &plan);
    if !common.is_json() {
        say!(
            "{path} back to revision {revision}: {create} to create, {update} to update, {delete} to delete"
        );
    }
    warn(&compared);

    let steps: Vec<Step> = plan.steps.into_iter().map(|(step, _)| step).collect();
    // A time such as `10m ago` would mean another moment by then.
    let repeat = match args.at {
        Some(_) => format!("repeat the command with --revision {revision}"),
        None => "repeat the command".to_owned(),
    };
    let undo = format!("to undo this: oarlock znode restore {path} --revision {previous_revision}");
    let mut writer = ZnodeWriter { common, subtree: &subtree, restored: 0, conflicts: 0 };
    if !args.dry_run && !steps.is_empty() {
        if !args.yes {
            ask("Change these znodes?".to_owned(), &stop).await?;
        }
        if let Err(error) = writer.write(&steps, &stop).await {
            // An invalid request has no effect, and would be refused again.
            let is_invalid = matches!(error, CommandError::Client(oarlock_client::Error::Invalid { .. }));
            if writer.restored > 0 || !is_invalid {
                let restored = format!("{} of {} znodes", writer.restored, steps.len());
                eprintln!("stopped after {restored}. To restore the rest, {repeat}\n{undo}");
            }
            return Err(error);
        }
    }

    let ZnodeWriter { restored, conflicts, .. } = writer;
    if common.is_json() {
        output::print_json(&json!({
            "action": "summary", "revision": revision, "previous_revision": previous_revision, "dry_run": args.dry_run,
            "create": create, "update": update, "delete": delete, "skip": plan.blocked.len(),
            "restored": restored, "conflicts": conflicts,
        }));
    } else if restored > 0 {
        say!("restored {restored}; {undo}");
    } else if args.dry_run {
        eprintln!("this was a dry run: nothing was changed");
    }
    match conflicts + plan.blocked.len() {
        left @ 1.. if !args.dry_run => Err(CommandError::ConditionFailed(format!(
            "not restored: {left}, marked with conflict or skip. Remove the causes, and {repeat}"
        ))),
        _ => Ok(()),
    }
}

/// Reads both states. Also returns the cluster's revision before the present one was read.
async fn compare(
    subtree: &LiveSubtree,
    args: &ZnodeRestoreArgs,
    stop: &StopSignal,
) -> Result<(u64, ComparedZnodes), CommandError> {
    // This read also checks the permission, before an archive is replayed.
    let cluster_id = subtree.top().await?.0.cluster_id;
    let saved = read_saved(args, cluster_id, stop)?;
    let revision = match (&saved, &args.at) {
        (Some(saved), _) => saved.revision,
        (None, Some(moment)) => revision_at(&subtree.client, &subtree.prefix(), moment).await?,
        (None, None) => args.revision.expect("the arguments have a time or a revision"),
    };
    let (header, top) = subtree.top().await?;
    let present = subtree.whole(top).await?;

    if let Some(SavedSubtree { znodes: earlier, is_of_this_cluster, mut later, later_until, .. }) = saved {
        let omitted = later.read(subtree, if is_of_this_cluster { later_until } else { 0 }).await?;
        let has_gap = !is_of_this_cluster || omitted.compacted.is_some() || omitted.unrecorded > 0;
        return Ok((header.revision, ComparedZnodes { revision, earlier, present, later, has_gap }));
    }

    if revision > header.revision {
        return Err(CommandError::Usage(format!("the cluster is only at revision {}", header.revision)));
    }
    let mut later = LaterChanges::default();
    let omitted = later.read(subtree, revision).await?;
    let reason = match omitted.compacted {
        Some(oldest) => format!("it begins at revision {oldest}"),
        None if omitted.unrecorded > 0 => "it keeps znodes only from release level 5 on".to_owned(),
        None => {
            let earlier = later.undo(&present);
            return Ok((
                header.revision,
                ComparedZnodes { revision, earlier, present, later, has_gap: false },
            ));
        }
    };
    Err(CommandError::NotFound(format!(
        "the cluster's history lacks revision {revision}: {reason}. Use --archive DIR or --backup FILE"
    )))
}

/// Reads the files that the arguments name, if any.
fn read_saved(
    args: &ZnodeRestoreArgs,
    cluster_id: u64,
    stop: &StopSignal,
) -> Result<Option<SavedSubtree>, CommandError> {
    let Some(path) = args.file.as_ref().or(args.archive.as_ref()).or(args.backup.as_ref()) else {
        return Ok(None);
    };
    let saved = match args.file {
        Some(_) => file::read(path, &args.znode.path, cluster_id)?,
        None => super::archived::read(path, args, cluster_id, stop)?,
    };
    if !saved.is_of_this_cluster && !args.other_cluster {
        let path = path.display();
        return Err(CommandError::Usage(format!(
            "{path} is of another cluster; to copy its znodes into this one, add --other-cluster"
        )));
    }
    Ok(Some(saved))
}

/// Refuses a path that is probably mistyped, and a restore that could give out a sequence number again.
fn check(compared: &ComparedZnodes, plan: &ZnodePlan, args: &ZnodeRestoreArgs) -> Result<(), CommandError> {
    let revision = compared.revision;
    if compared.earlier.is_empty() && compared.present.is_empty() {
        let path = shell_word(&args.znode.path);
        return Err(CommandError::NotFound(format!(
            "there is no znode {path}, neither at revision {revision} nor now. See: oarlock znode history {path}"
        )));
    }
    match (&plan.unknown_counter, args.skip_numbers) {
        (Some(path), None) => Err(CommandError::Usage(format!(
            "the changes after revision {revision} are not all known, so {} may have given out further sequence \
             numbers. Add --skip-numbers COUNT, with more than the children that any parent has got since",
            escaped_line(path)
        ))),
        _ => Ok(()),
    }
}

fn warn(compared: &ComparedZnodes) {
    if let count @ 1.. = compared.later.deleted_ephemerals {
        eprintln!(
            "warning: deleted ephemeral znodes do not come back ({count}). Afterwards, restart the programs that held them"
        );
    }
}

fn print_plan(common: &CommonArgs, plan: &ZnodePlan) {
    for (step, parts) in &plan.steps {
        print_line(common, action(step), &step.path, parts);
    }
    for (path, reason) in &plan.kept {
        print_line(common, "keep", path, reason);
    }
    for path in &plan.emptied {
        print_line(common, "omit", path, "a container without lasting children");
    }
    for path in &plan.blocked {
        print_line(common, "skip", path, "an ephemeral znode has its place");
    }
}

fn print_line(common: &CommonArgs, action: &str, path: &[u8], detail: &str) {
    if common.is_json() {
        output::print_json(
            &json!({ "action": action, "path": String::from_utf8_lossy(path), "detail": detail }),
        );
    } else {
        say!("{action:6}  {}{}{detail}", escaped_line(path), if detail.is_empty() { "" } else { "  " });
    }
}

/// Writes the steps of a plan, and counts them.
struct ZnodeWriter<'a> {
    common: &'a CommonArgs,
    subtree: &'a LiveSubtree,
    restored: usize,
    conflicts: usize,
}

impl ZnodeWriter<'_> {
    async fn write(&mut self, steps: &[Step], stop: &StopSignal) -> Result<(), CommandError> {
        // A container is written together with its first child, or the leader could remove it in between.
        let needs_next = |step: &Step, next: &Step| {
            step.znode.as_ref().is_some_and(|znode| znode.kind() == Kind::Container)
                && next.path.starts_with(&step.path)
        };
        let mut groups = steps.chunk_by(needs_next).flat_map(|group| group.chunks(BATCH_STEPS)).peekable();

        while groups.peek().is_some() {
            if stop.is_requested() {
                return Err(interrupted());
            }
            let mut batch = Vec::new();
            let mut count = 0;
            let mut bytes = 0;
            while let Some(group) = groups.next_if(|_| count < BATCH_STEPS && bytes < BATCH_BYTES) {
                count += group.len();
                bytes += group.iter().map(step_bytes).sum::<usize>();
                batch.push(group);
            }

            // One conflict rejects the whole batch, and must not keep the others from being restored.
            if self.send(&batch.concat()).await?.is_some() {
                for group in batch {
                    let Some(conflict) = self.send(group).await? else { continue };
                    self.conflicts += group.len();
                    group.iter().for_each(|step| print_line(self.common, "conflict", &step.path, &conflict));
                }
            }
        }
        Ok(())
    }

    /// Sends one request. Returns the reason if the state of a znode has rejected it.
    async fn send(&mut self, steps: &[Step]) -> Result<Option<String>, CommandError> {
        let request = RestoreZnodesRequest { steps: steps.to_vec(), logins: self.subtree.logins.clone() };
        match self.subtree.client.restore_znodes(request).await {
            Ok(_) => {
                self.restored += steps.len();
                Ok(None)
            }
            Err(error) if error.code() == Some(ErrorCode::Tree) => {
                let message = error.to_string();
                let reason = message.trim_start_matches("tree: ");
                let is_denied = reason.ends_with("does not permit this");
                Ok(Some(if is_denied { format!("{reason}; {HOW_TO_LOG_IN}") } else { reason.to_owned() }))
            }
            Err(error) => Err(error.into()),
        }
    }
}

fn step_bytes(step: &Step) -> usize {
    let Some(znode) = &step.znode else { return step.path.len() };
    let acl_bytes: usize = znode.acl.iter().map(|entry| entry.scheme.len() + entry.id.len()).sum();
    step.path.len() + acl_bytes + znode.data.as_ref().map_or(0, bytes::Bytes::len)
}
