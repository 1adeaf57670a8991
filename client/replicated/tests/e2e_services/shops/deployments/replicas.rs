//! Replicas of one shop, and the ways in which a deployment replaces them.

use super::DeploymentRun;
use super::handlers::{StepKind, is_noticed_in_first_protocol};
use crate::harness::own_address;
use crate::shops::launcher::{HandlerVersions, Programs, ReplicaSettings, ShopProcess};
use oarlock_test_cluster::eventually;
use rand::Rng;
use rand::rngs::StdRng;
use std::net::SocketAddr;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ShopLanguage {
    Rust,
    /// An agent, and a program that speaks this protocol.
    Python {
        protocol: u8,
    },
}

/// Returns the kinds of steps that a shop can make.
pub(super) fn step_kinds(run: &DeploymentRun, language: ShopLanguage) -> Vec<StepKind> {
    let mut kinds = vec![("shim-wait", "once"), ("shim-wait", "repeat")];
    // Voters of release 0.5.0 must wait for unknown calls.
    if run.voters.is_none() || run.earlier.is_none() {
        kinds.push(("shim", "once"));
    }
    if run.voters.is_none() {
        kinds.extend([("idempotent", "repeat"), ("plain", "once"), ("plain-wait", "once")]);
    }
    if language == ShopLanguage::Rust {
        kinds.push(("database", "database"));
    }
    kinds
}

/// Way in which a deployment reaches the replicas.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rollout {
    /// The programs are replaced at their addresses, and their agents run on.
    ProgramsOnly,
    /// One replica after the other gets `SIGTERM`, and is killed if it takes too long.
    Rolling,
    /// One replica after the other is killed.
    RollingKills,
    /// All replicas are killed before the first one starts again.
    AllAtOnce,
}

struct ShopReplica<'a> {
    settings: ReplicaSettings,
    /// Release that this replica runs.
    programs: &'a Programs,
    /// The shop in Rust, or the agent.
    process: ShopProcess,
    /// The shop in Python.
    program: Option<ShopProcess>,
}

impl<'a> ShopReplica<'a> {
    fn start(
        run: &DeploymentRun,
        language: ShopLanguage,
        programs: &'a Programs,
        settings: ReplicaSettings,
        program_at: SocketAddr,
    ) -> Self {
        let ShopLanguage::Python { protocol } = language else {
            let process = run.launcher.replica(&programs.replica, &settings);
            return Self { settings, programs, process, program: None };
        };
        let program = Some(run.launcher.program(program_at, &settings, protocol));
        let process = run.launcher.agent(&programs.oarlock, program_at, &settings);
        Self { settings, programs, process, program }
    }

    /// Kills the agent before its program, so that it never sees the next one.
    async fn kill(&mut self) {
        self.process.kill().await;
        if let Some(program) = &mut self.program {
            program.kill().await;
        }
    }
}

pub(super) struct ShopReplicas<'a> {
    run: &'a DeploymentRun,
    name: &'static str,
    language: ShopLanguage,
    replicas: Vec<ShopReplica<'a>>,
    /// Deployments since the agents were last replaced. The last one is current.
    seen_by_agents: Vec<HandlerVersions>,
    /// True if voters have run different handlers under one version. Then one of them looks faulty, and may stop.
    pub(super) may_be_outvoted: bool,
}

impl<'a> ShopReplicas<'a> {
    pub(super) fn start(
        run: &'a DeploymentRun,
        name: &'static str,
        language: ShopLanguage,
        versions: HandlerVersions,
    ) -> Self {
        let kinds = step_kinds(run, language);
        let start = |index| {
            let mut backends = run.addresses.backends(index);
            backends.retain(|name, _| kinds.iter().any(|(backend, _)| backend == name));
            let database = Some(run.addresses.database.clone());
            let versions = versions.clone();
            let settings = ReplicaSettings {
                name,
                listen: own_address(),
                vote: run.voters,
                database,
                backends,
                versions,
            };
            let programs = run.earlier.as_ref().filter(|_| index > 0).unwrap_or(&run.programs);
            ShopReplica::start(run, language, programs, settings, own_address())
        };
        let replicas = (0..run.voters.unwrap_or(2)).map(start).collect();
        Self { run, name, language, replicas, seen_by_agents: vec![versions], may_be_outvoted: false }
    }

    /// Returns the addresses for clients.
    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.replicas.iter().map(|replica| replica.settings.listen).collect()
    }

    /// Returns the versions that are deployed.
    pub(super) fn versions(&self) -> &HandlerVersions {
        self.seen_by_agents.last().expect("something is deployed")
    }

    /// Starts each voter again that was outvoted, as a supervisor would. No other replica may end by itself.
    pub(super) async fn supervise(&mut self) {
        for ShopReplica { process, .. } in &mut self.replicas {
            if let Some(status) = process.exit_status() {
                let replica = format!("{} at {}", self.name, process.at);
                assert!(self.may_be_outvoted, "the healthy replica of {replica} has ended: {status}");
                self.run.note("stop of a voter with another handler", replica);
                process.restart().await;
            }
        }
    }

    /// Kills a replica or its program, and starts it again.
    pub(super) async fn kill_one(&mut self, random: &mut StdRng) {
        let index = random.random_range(0..self.replicas.len());
        let replica = &mut self.replicas[index];
        let (kind, process) = match &mut replica.program {
            Some(program) if random.random() => ("kill of a program", program),
            _ => ("kill of a replica", &mut replica.process),
        };
        self.run.note(kind, format!("{} at {}", self.name, process.at));
        process.restart().await;
    }

    /// Chooses a rollout that the guide allows for these versions.
    pub(super) fn choose_rollout(&self, random: &mut StdRng, next: &HandlerVersions) -> Rollout {
        let is_noticed = |seen: &HandlerVersions| {
            seen.values()
                .zip(next.values())
                .all(|(before, after)| is_noticed_in_first_protocol(before, after))
        };
        let may_keep_agents = match self.language {
            ShopLanguage::Rust => false,
            // An agent reads the numbers of versions at its start.
            ShopLanguage::Python { .. } if !self.versions().keys().eq(next.keys()) => false,
            ShopLanguage::Python { protocol: 1 } => self.seen_by_agents.iter().all(is_noticed),
            ShopLanguage::Python { .. } => true,
        };
        match random.random_range(0..12) {
            0..9 if may_keep_agents => Rollout::ProgramsOnly,
            number => [Rollout::Rolling, Rollout::RollingKills, Rollout::AllAtOnce][number % 3],
        }
    }

    /// Deploys versions of the handler.
    pub(super) async fn deploy(&mut self, next: HandlerVersions, rollout: Rollout) {
        self.supervise().await;
        if matches!(rollout, Rollout::AllAtOnce) {
            for replica in &mut self.replicas {
                replica.kill().await;
            }
        }

        for index in 0..self.replicas.len() {
            self.replicas[index].settings.versions.clone_from(&next);
            match rollout {
                Rollout::ProgramsOnly => self.replace_program(index).await,
                Rollout::AllAtOnce => self.replace(index).await,
                Rollout::Rolling | Rollout::RollingKills => self.roll(index, rollout).await,
            }
        }

        if !matches!(rollout, Rollout::ProgramsOnly) {
            self.seen_by_agents.clear();
        }
        self.seen_by_agents.push(next);
    }

    /// Upgrades a random replica to today's release, or returns it to the earlier one.
    pub(super) async fn switch_release(&mut self, random: &mut StdRng, earlier: &'a Programs) {
        let index = random.random_range(0..self.replicas.len());
        let rollout = if random.random() { Rollout::Rolling } else { Rollout::RollingKills };
        let replica = &mut self.replicas[index];
        let is_upgrade = std::ptr::eq(replica.programs, earlier);
        replica.programs = if is_upgrade { &self.run.programs } else { earlier };

        let kind = if is_upgrade { "upgrade of a replica" } else { "downgrade of a replica" };
        self.run.note(kind, format!("{} at {}, {rollout:?}", self.name, replica.settings.listen));
        self.supervise().await;
        self.roll(index, rollout).await;
    }

    /// Replaces one replica, and waits until the new one listens.
    async fn roll(&mut self, index: usize, rollout: Rollout) {
        // A hand-over can take half a minute, which would delay the next deployment.
        let grace = self.run.period / 3;
        if matches!(rollout, Rollout::Rolling) && !self.replicas[index].process.terminate(grace).await {
            self.run.count("kill of a replica that was still stopping");
        }
        self.replace(index).await;
        eventually("the new replica listens", async || {
            self.supervise().await;
            self.replicas[index].process.is_listening().await
        })
        .await;
    }

    async fn replace(&mut self, index: usize) {
        let old = &mut self.replicas[index];
        old.kill().await;
        let program_at = old.program.as_ref().unwrap_or(&old.process).at;
        *old = ShopReplica::start(self.run, self.language, old.programs, old.settings.clone(), program_at);
    }

    async fn replace_program(&mut self, index: usize) {
        let ShopReplica { program, settings, .. } = &mut self.replicas[index];
        let (Some(program), ShopLanguage::Python { protocol }) = (program, self.language) else {
            panic!("only the shops in Python have programs");
        };
        program.kill().await;
        *program = self.run.launcher.program(program.at, settings, protocol);
    }
}
