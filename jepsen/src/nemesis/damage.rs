//! Faults of files: bits flip in the files of a stopped node, or the end of a file is lost.
//!
//! The damaged member starts again, and the other members and the clients reach it. Another member then replaces it,
//! whatever it has done: it may not have noticed the damage yet, and there must never be two damaged members.

use super::members::{replace, require_replaceable};
use super::{Effect, Fault, FaultEnvironment, FaultKind, Requirement, damaged_start};
use crate::cluster::{FileContents, Kind};
use futures::future::LocalBoxFuture;
use oarlock_faults::disk::damage::{Damage, damage};
use rand::Rng;
use serde_json::{Value, json};

const KINDS: &[Kind] = &[Kind::Oarlock, Kind::Etcd];

pub(super) fn fault_kinds() -> Vec<FaultKind> {
    let kind = |name, about, make| FaultKind { name, about, need: Requirement::Links, kinds: KINDS, make };
    vec![
        kind("flip-log", "bits flip in a stopped node's log", || {
            rot(FileContents::Log, |chance| Damage::FlipBits(chance.random_range(1..20)))
        }),
        kind("flip-state", "bits flip in a stopped node's state", || {
            rot(FileContents::State, |chance| Damage::FlipBits(chance.random_range(1..20)))
        }),
        kind("zero-page", "a page of a stopped node's log reads as zeros", || {
            rot(FileContents::Log, |_| Damage::ZeroPage)
        }),
        kind("cut-log", "a stopped node's log loses its end", || {
            rot(
                FileContents::Log,
                |chance| if chance.random_bool(0.5) { Damage::CutTail } else { Damage::CutMiddle },
            )
        }),
    ]
}

struct FileDamage {
    contents: FileContents,
    how: fn(&mut rand::rngs::StdRng) -> Damage,
    effect: Effect,
}

fn rot(contents: FileContents, how: fn(&mut rand::rngs::StdRng) -> Damage) -> Box<dyn Fault> {
    Box::new(FileDamage { contents, how, effect: Effect::default() })
}

impl Fault for FileDamage {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let number = environment.any().ok_or("no node runs")?;
            require_replaceable(environment)?;
            environment.cluster.nodes[number].kill();
            let wanted = (self.how)(&mut environment.chance);
            let data = environment.cluster.nodes[number].data.clone();
            let files = environment.kind().files(&data, self.contents).map_err(|error| error.to_string())?;
            let done =
                damage(files, (0, 1), wanted, &mut environment.chance).map_err(|error| error.to_string())?;
            let Some(done) = done else {
                environment.start(number);
                return Err("there is nothing to damage yet".into());
            };
            self.effect = Effect::of("damaged_files", 1u64);
            let seen = damaged_start::observe(environment, number, &done.to_string()).await;
            let replaced = replace(environment, number).await;
            Ok(
                json!({ "node": environment.names(&[number]), "damage": done.to_string(), "seen": seen, "then": replaced }),
            )
        })
    }

    fn end<'f>(&'f mut self, _field: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async { std::mem::take(&mut self.effect) })
    }

    fn ends_servers(&self) -> bool {
        true
    }

    fn wants_all(&self) -> bool {
        true
    }
}
