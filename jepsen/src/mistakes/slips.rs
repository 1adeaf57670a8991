//! The operator's slips.

use super::machines::STAGING;
use super::oracle::STAGING_KEY;
use super::script::{MEMBERS_MAX, StepKind};
use super::sequence::MistakeSequence;
use super::violation::StepResult;
use crate::cluster::{FileContents, Kind};
use oarlock_faults::disk::damage::{Damage, damage, put_back, wipe};
use rand::rngs::StdRng;
use rand::{RngCore, SeedableRng};
use std::io;
use std::path::PathBuf;

/// Number of writes to a staging copy. They make its log longer than that of the true cluster.
const STAGING_WRITES: usize = 100;
/// Size of a value that fills most of its table, so that a flipped bit hits data that no client reads.
const BALLAST_BYTES: usize = 300_000;

impl MistakeSequence {
    /// Returns the path of the earliest image of a member's directory.
    pub(super) fn image(&self, member: usize) -> PathBuf {
        self.machines.data(member).with_extension("image")
    }

    pub(super) fn take_images(&self) -> io::Result<()> {
        for member in self.model.intact() {
            if self.reverted.contains(&member) && !self.image(member).exists() {
                self.machines.copy_directories(&[member], |member| self.image(member))?;
            }
        }
        Ok(())
    }

    pub(super) async fn set_force_flag(&mut self, member: usize) -> StepResult {
        if self.model.isolated == Some(member) {
            return self.start_forced(member).await;
        }
        self.machines.settings[member].has_force_flag = true;
        Ok(self.machines.restart(member).await?)
    }

    pub(super) async fn force_in_outage(&mut self, member: usize) -> StepResult {
        self.machines.kill_all(0..MEMBERS_MAX);
        self.start_forced(member).await?;
        self.machines.start_all(&self.model.intact())?;
        self.overrule(member).await
    }

    pub(super) async fn empty(&self, member: usize) -> io::Result<()> {
        self.machines.supervisor.stop(member).await;
        wipe(&self.machines.data(member))?;
        self.machines.start(member)
    }

    pub(super) async fn revert(&self, member: usize) -> io::Result<()> {
        self.machines.supervisor.stop(member).await;
        put_back(&self.image(member), &self.machines.data(member))?;
        self.machines.start(member)
    }

    pub(super) async fn start_copies(&mut self, kind: StepKind) -> StepResult {
        let originals = self.model.slip.as_ref().expect("this step is the slip").copied.clone();
        let copies = Vec::from_iter(originals.iter().map(|member| STAGING.start + member));
        self.machines.copy_directories(&originals, |member| self.machines.data(STAGING.start + member))?;
        for (&original, &copy) in originals.iter().zip(&copies) {
            self.machines.settings[copy].first_start = vec![self.machines.initial_cluster_flag(&copies)];
            self.machines.settings[copy].is_old = self.machines.settings[original].is_old;

            // Production may remember these addresses from an earlier copy. Then the copies would refuse each other.
            let twins = self.machines.data(copy).join("member/twins");
            if twins.exists() {
                std::fs::remove_file(twins)?;
            }
        }

        if kind == StepKind::Twin {
            self.machines.start_all(&copies)?;
        } else {
            self.machines.partition(&[self.model.isolated.as_slice(), &copies]);
            self.run_staging(&copies).await?;
            self.machines.partition(&[self.model.isolated.as_slice()]);
        }

        // Copies call only the members that were not copied with them.
        if self.model.healthy().len() > originals.len() {
            let addresses = Vec::from_iter(copies.iter().map(|&copy| self.machines.peer_url(copy)));
            self.expect_finding("a copy", |finding| {
                addresses.iter().any(|address| finding.says.contains(address))
            })
            .await;
        }
        Ok(())
    }

    pub(super) async fn rehearse(&mut self) -> StepResult {
        let options = if self.machines.has_recovery_flags { "--lineage=new" } else { "" };
        self.restore_directories(&[STAGING.start], options).await?;
        self.use_restored(STAGING.start)?;
        self.run_staging(&[STAGING.start]).await
    }

    async fn run_staging(&self, servers: &[usize]) -> StepResult {
        self.machines.start_all(servers)?;
        let client = self.machines.client(servers)?;
        for _ in 0..STAGING_WRITES {
            self.insist(async || client.put(STAGING_KEY, "").await).await?;
        }
        Ok(())
    }

    pub(super) async fn flip_bit(&self, member: usize) -> StepResult {
        let mut rng = StdRng::seed_from_u64(self.step_number as u64);
        let mut ballast = vec![0; BALLAST_BYTES];
        rng.fill_bytes(&mut ballast);
        let client = self.machines.client(&[member])?;
        self.insist(async || client.put("/ballast", ballast.clone()).await).await?;

        // A backup makes the member write its tables.
        self.insist(async || self.machines.oarlock(&[member], "snapshot save -")).await?;
        let flip = async || {
            let mut tables = Kind::Oarlock.files(&self.machines.data(member), FileContents::State)?;
            tables.retain(|table| table.metadata().is_ok_and(|file| file.len() >= BALLAST_BYTES as u64));
            damage(tables, (1, 3), Damage::FlipBits(1), &mut rng.clone())?
                .ok_or_else(|| io::Error::other("no table has the value"))
        };
        println!("    {}", self.insist(flip).await?);
        Ok(())
    }
}
