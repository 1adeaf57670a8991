//! `oarlock-jepsen sites`: measures and checks two sites of three members with a slow link between them.
//! `docs/internals/benchmarks.md` describes each measurement.
//!
//! | module | holds |
//! | --- | --- |
//! | `following` | `lag`, `cost`, `add-site` and `catch-up` |
//! | `switchover`, `site_loss`, `split` | one measurement each |
//! | `testbed`, `member` | the two sites, and the commands of their operators |
//! | `clients` | writers and lock holders that record what they were told |
//! | `sampler` | status of members at short intervals |
//! | `audit` | comparison of what clients were told with what a failover has kept |
//! | `findings` | figures, goals and failed checks, and their place in the page |

mod audit;
mod clients;
mod findings;
mod following;
mod member;
mod sampler;
mod site_loss;
mod split;
mod switchover;
mod testbed;

use super::page::{machine, name_of, today};
use super::testbed::Servers;
use super::{cannot, in_private};
use crate::run::RunError;
use clap::{Args, ValueEnum, value_parser};
use findings::{SiteFindings, replace_section};
use humantime::parse_duration;
use oarlock_faults::check::Judgement;
use oarlock_faults::net::PrivateNamespaces;
use std::path::{Path, PathBuf};
use std::time::Duration;
use testbed::SiteTestbed;

/// Arguments of `sites`.
#[derive(Args)]
pub struct SiteMeasurements {
    /// Measurements to make. Default: all. The last three share one cluster, which is filled once.
    #[arg(value_enum)]
    only: Vec<SiteMeasurement>,
    /// Delay of the link between the sites, in each direction.
    #[arg(long, value_parser = parse_duration, default_value = "50ms")]
    delay: Duration,
    /// Calls a second.
    #[arg(long, default_value_t = 2000, value_parser = value_parser!(u32).range(20..=100_000))]
    rate: u32,
    /// lag: length of the load.
    #[arg(long, value_parser = parse_duration, default_value = "10m")]
    lag_time: Duration,
    /// cost: length of the puts, and of the reads, in each of the two clusters.
    #[arg(long, value_parser = parse_duration, default_value = "30s")]
    cost_time: Duration,
    /// site-loss: number of times that the leading site is killed.
    #[arg(long, default_value_t = 50, value_parser = value_parser!(u32).range(1..))]
    kills: u32,
    /// site-loss, split: the `--pause` of each failover.
    #[arg(long, value_parser = parse_duration, default_value = "500ms")]
    pause: Duration,
    /// split: time for which both sites serve, in each of the two rounds.
    #[arg(long, value_parser = parse_duration, default_value = "1m")]
    split_time: Duration,
    /// add-site, switchover, catch-up: number of keys in the cluster.
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u64).range(1..))]
    keys: u64,
    /// add-site: length of the load before the site is added.
    #[arg(long, value_parser = parse_duration, default_value = "20s")]
    baseline_time: Duration,
    /// switchover: number of switchovers.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(1..))]
    switchovers: u32,
    /// catch-up: number of writes while the link is cut.
    #[arg(long, default_value_t = 3_600_000, value_parser = value_parser!(u64).range(1..))]
    missed_writes: u64,
    /// Replace the results of these measurements in this page, each between `<!-- NAME -->` and `<!-- end -->`.
    #[arg(long)]
    page: Option<PathBuf>,
    #[command(flatten)]
    servers: Servers,
}

/// The measurements, in the order in which they run.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum SiteMeasurement {
    /// The lag of the following site under load.
    Lag,
    /// Processor time of the leading site, with and without a second one.
    Cost,
    /// Kills of the leading site, each with a failover and a return.
    SiteLoss,
    /// Both sites serve while the link is cut, and then meet.
    Split,
    /// A second site is added to a full cluster.
    AddSite,
    /// Planned switchovers under load.
    Switchover,
    /// The following site catches up after many writes without the link.
    CatchUp,
}

impl SiteMeasurements {
    /// Makes the measurements, and prints a table for each. The result is invalid if a check fails, or if a measurement
    /// cannot be finished. A missed goal is only printed.
    ///
    /// # Errors
    /// If the machine lacks namespaces, or the page has no place for a result.
    pub fn run(&self) -> Result<Judgement, RunError> {
        let is_wanted = |one: &SiteMeasurement| self.only.is_empty() || self.only.contains(one);
        let wanted = Vec::from_iter(SiteMeasurement::value_variants().iter().copied().filter(is_wanted));
        if let Some(page) = &self.page {
            wanted.iter().try_for_each(|&measurement| page_with(page, measurement, "").map(drop))?;
        }
        in_private(async |private| {
            let (mut judgement, mut filled) = (Judgement::Valid, None);
            for measurement in wanted {
                let head = format!("`{}` on {}.\n{}.", self.command(measurement), today(), machine());
                let mut findings = SiteFindings::default();
                if let Err(error) = self.measure(private, measurement, &mut filled, &mut findings).await {
                    findings.fail(format!("not finished: {error}"));
                }
                if findings.has_failed() {
                    judgement = Judgement::Invalid;
                }
                let section = format!("{head}\n\n{findings}");
                println!("{section}");
                if let Some(page) = &self.page {
                    let text = page_with(page, measurement, &section)?;
                    std::fs::write(page, text).map_err(cannot(&format!("write {}", page.display())))?;
                }
            }
            Ok(judgement)
        })
    }

    /// Makes one measurement. `filled` keeps a cluster with many keys for the next one, unless this one fails.
    async fn measure(
        &self,
        private: PrivateNamespaces,
        measurement: SiteMeasurement,
        filled: &mut Option<SiteTestbed>,
        findings: &mut SiteFindings,
    ) -> Result<(), RunError> {
        use SiteMeasurement::{AddSite, CatchUp, Cost, Lag, SiteLoss, Split, Switchover};
        let needs_keys = matches!(measurement, AddSite | Switchover | CatchUp);
        let mut sites = match filled.take() {
            Some(sites) => sites,
            None => {
                let mut sites = SiteTestbed::start_first(private, self, &name_of(&measurement)).await?;
                if measurement != AddSite {
                    sites.add_second().await?;
                }
                if needs_keys {
                    sites.fill(self.keys)?;
                }
                sites
            }
        };
        let measured = match measurement {
            Lag => following::lag(self, &mut sites, findings).await,
            Cost => {
                let alone = sites.start_another(self, "cost-alone").await?;
                following::cost(self, [&alone, &sites], findings).await
            }
            SiteLoss => site_loss::measure(self, &mut sites, findings).await,
            Split => split::measure(self, &mut sites, findings).await,
            AddSite => following::add_site(self, &mut sites, findings).await,
            Switchover => switchover::measure(self, &mut sites, findings).await,
            CatchUp => following::catch_up(self, &mut sites, findings).await,
        };
        sites.check_running()?;
        measured?;
        sites.wait_equal_digests().await?;
        *filled = needs_keys.then_some(sites);
        Ok(())
    }

    /// Returns the command that repeats a measurement.
    fn command(&self, measurement: SiteMeasurement) -> String {
        let (keys, pause) = (self.keys, time_flag(self.pause));
        let sizes = match measurement {
            SiteMeasurement::Lag => format!("--lag-time {}", time_flag(self.lag_time)),
            SiteMeasurement::Cost => format!("--cost-time {}", time_flag(self.cost_time)),
            SiteMeasurement::SiteLoss => format!("--kills {} --pause {pause}", self.kills),
            SiteMeasurement::Split => format!("--split-time {} --pause {pause}", time_flag(self.split_time)),
            SiteMeasurement::AddSite => {
                format!("--keys {keys} --baseline-time {}", time_flag(self.baseline_time))
            }
            SiteMeasurement::Switchover => format!("--keys {keys} --switchovers {}", self.switchovers),
            SiteMeasurement::CatchUp => format!("--keys {keys} --missed-writes {}", self.missed_writes),
        };
        let flags: String = self.servers.flags.iter().map(|flag| format!(" --flag={flag}")).collect();
        let (name, delay) = (name_of(&measurement), time_flag(self.delay));
        format!("oarlock-jepsen sites {name} {sizes} --rate {} --delay {delay}{flags}", self.rate)
    }
}

/// Returns the text of a page, with `section` as the result of a measurement.
fn page_with(page: &Path, measurement: SiteMeasurement, section: &str) -> Result<String, RunError> {
    let text = std::fs::read_to_string(page).map_err(cannot(&format!("read {}", page.display())))?;
    replace_section(&text, &name_of(&measurement), section)
        .map_err(cannot(&format!("update {}", page.display())))
}

/// Formats a duration as the value of a flag.
fn time_flag(time: Duration) -> String {
    humantime::format_duration(time).to_string().replace(' ', "")
}
