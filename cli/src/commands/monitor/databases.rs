//! Measures the lag of a site's databases: the age of the newest mark that the journal has written into them.

use crate::commands::agent_file::Resource;
use crate::error::CommandError;
#[cfg(feature = "atomic")]
use oarlock_atomic::journal::JournalDatabase;
use oarlock_proto::records::monitor::MonitoredDatabase;

/// The databases of an agent's file. A build without drivers has none, because its agent refuses them.
#[derive(Default)]
pub(super) struct MarkedDatabases {
    #[cfg(feature = "atomic")]
    /// The hosts of each database.
    databases: std::collections::BTreeMap<String, Vec<JournalDatabase>>,
}

#[cfg(feature = "atomic")]
impl MarkedDatabases {
    /// Prepares all resources except brokers, which have no marks. Connects to nothing yet.
    pub(super) fn of(resources: &[Resource]) -> Result<Self, CommandError> {
        let known = crate::commands::atomic::KnownDatabases::from_environment(resources.to_vec(), &[])?;
        let mut marked = Self::default();
        for (name, url) in known.urls().iter().filter(|(_, url)| !url.starts_with("amqp")) {
            let wrong =
                |error| CommandError::Usage(format!("the database {name:?} has a wrong address: {error}"));
            marked.databases.insert(name.clone(), JournalDatabase::open_each_host(url).map_err(wrong)?);
        }
        Ok(marked)
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.databases.contains_key(name)
    }

    pub(super) async fn read(&self) -> Vec<MonitoredDatabase> {
        let reads = self.databases.iter().map(|(name, hosts)| Self::read_hosts(name, hosts));
        futures::future::join_all(reads).await
    }

    /// Returns the largest lag among a database's hosts, because the primary's would hide a replica that is cut off.
    async fn read_hosts(name: &str, hosts: &[JournalDatabase]) -> MonitoredDatabase {
        let reads = hosts.iter().map(async |host| {
            Self::lag_seconds(host).await.map_err(|error| match host.host_name() {
                // Only a failure to connect names the host by itself.
                Some(host_name) if !error.contains(host_name) => format!("{host_name}: {error}"),
                _ => error,
            })
        });
        let lags = futures::future::join_all(reads).await;
        MonitoredDatabase {
            name: name.to_owned(),
            lag_seconds: lags.iter().flatten().copied().reduce(f64::max),
            error: lags.into_iter().find_map(Result::err),
        }
    }

    async fn lag_seconds(database: &JournalDatabase) -> Result<f64, String> {
        let no_marks = || "it has no marks; an agent with [journal] writes them".to_owned();
        // The read goes on after our timeout, because only its own timeout replaces a connection that hangs.
        let database = database.clone();
        let read = tokio::spawn(async move { database.newest_mark().await });
        let mark = super::in_time(read).await.and_then(|read| read.map_err(|failure| failure.to_string()));
        Ok(mark?.ok_or_else(no_marks)?.age().as_secs_f64())
    }
}

#[cfg(not(feature = "atomic"))]
impl MarkedDatabases {
    pub(super) fn of(_resources: &[Resource]) -> Result<Self, CommandError> {
        Ok(Self::default())
    }

    pub(super) fn contains(&self, _name: &str) -> bool {
        false
    }

    pub(super) async fn read(&self) -> Vec<MonitoredDatabase> {
        Vec::new()
    }
}

#[cfg(all(test, feature = "atomic"))]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_error_names_the_host_that_hangs() {
        let listeners = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let [first, second] = listeners.each_ref().map(|listener| listener.local_addr().unwrap());
        let url = format!("postgres://app:secret@{first},{second}/bank?sslmode=disable");
        let hosts = JournalDatabase::open_each_host(&url).unwrap();

        let error = MarkedDatabases::read_hosts("bank", &hosts).await.error.unwrap();

        assert_eq!(error, format!("{first}: no answer within 3s"));
    }
}
