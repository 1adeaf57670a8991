//! A single probe of an instance.

use super::tls::scheme;
use super::{CheckResult, Probe};
use crate::error::root;
use crate::secure::Secure;
use http_body_util::{BodyExt, Limited};
use hyper_util::client::legacy::Client as HttpClient;
use hyper_util::rt::TokioExecutor;
use oarlock_proto::registry::Health;
use oarlock_tls::Tls;
use oarlock_tls::http::{Connector, refused_certificate};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::TcpStream;
use tonic::transport::Endpoint;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

/// Maximum length of a stored reason, in characters.
const REASON_CHARS_MAX: usize = 200;
/// Maximum size of a health document, in bytes.
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

/// Result of a probe, or a message that describes what went wrong.
type ProbeResult = Result<CheckResult, String>;

/// Runs a probe, for at most `timeout`.
pub(super) async fn run_probe(probe: &Probe, tls: &Tls, timeout: Duration) -> CheckResult {
    let run_probe = async {
        match probe {
            // Instances report their health themselves. A probe is made only when a report is missing.
            Probe::Ttl(silence) => Err(format!("no report for {silence:?}")),
            Probe::Http(url) => http(url, tls).await,
            Probe::Actuator(url) => actuator(url, tls).await,
            Probe::Custom(custom) => match (custom.function)().await {
                Ok(()) => passing(),
                Err(reason) => Err(format!("{}: {reason}", custom.name)),
            },
            Probe::Tcp(address) => tcp(address).await,
            Probe::Grpc { url, service } => grpc(url, service, tls, timeout).await,
            Probe::Command(words) => command(words).await,
        }
    };
    let found = tokio::time::timeout(timeout, run_probe).await;
    let critical = |reason: String| CheckResult::new(Health::Critical, shortened(&reason));
    match found {
        Ok(Ok(result)) => CheckResult { reason: shortened(&result.reason), ..result },
        Ok(Err(reason)) => critical(reason),
        Err(_late) => critical(format!("no answer within {timeout:?}")),
    }
}

fn shortened(reason: &str) -> String {
    reason.chars().take(REASON_CHARS_MAX).collect()
}

fn passing() -> ProbeResult {
    Ok(CheckResult::new(Health::Passing, ""))
}

async fn get(url: &str, tls: &Tls) -> Result<http::Response<hyper::body::Incoming>, String> {
    // A new connection each time, because the check includes accepting connections.
    let client: HttpClient<Connector, tonic::body::Body> =
        HttpClient::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(Connector::new(tls, None));
    let request = http::Request::get(url)
        .header(http::header::USER_AGENT, concat!("oarlock-check/", env!("CARGO_PKG_VERSION")))
        .body(tonic::body::Body::empty())
        .map_err(|error| format!("{url} cannot be asked: {error}"))?;
    client.request(request).await.map_err(|error| format!("{url}: {}", why(&error)))
}

async fn actuator(url: &str, tls: &Tls) -> ProbeResult {
    let (head, body) = get(url, tls).await?.into_parts();
    let body = Limited::new(body, DOCUMENT_BYTES_MAX).collect().await;
    let body = body.map_err(|error| format!("cannot read the response of {url}: {error}"))?.to_bytes();
    Ok(super::actuator::judge(url, head.status, &body))
}

async fn http(url: &str, tls: &Tls) -> ProbeResult {
    match get(url, tls).await?.status() {
        status if status.is_success() => passing(),
        status => Err(format!("{url} answers {status}")),
    }
}

async fn tcp(address: &str) -> ProbeResult {
    match TcpStream::connect(address).await {
        Ok(_connection) => passing(),
        Err(error) => Err(format!("{address}: {error}")),
    }
}

async fn grpc(url: &str, service: &str, tls: &Tls, timeout: Duration) -> ProbeResult {
    let endpoint = Endpoint::from_shared(url.to_owned()).map_err(|error| format!("{url}: {error}"))?;
    let connected = if scheme(url) == Some("https") {
        endpoint.connect_with_connector(Secure::new(tls, None, timeout)).await
    } else {
        endpoint.connect().await
    };
    let channel = connected.map_err(|error| format!("{url}: {}", why(&error)))?;
    let request = HealthCheckRequest { service: service.to_owned() };
    let answer = HealthClient::new(channel).check(request).await;
    let status = answer.map_err(|status| format!("{url}: {}", status.message()))?.into_inner().status();
    match status {
        ServingStatus::Serving => passing(),
        ServingStatus::Unknown | ServingStatus::NotServing | ServingStatus::ServiceUnknown => {
            Err(format!("{url} says {}", status.as_str_name()))
        }
    }
}

/// Interprets exit codes like Nagios and Consul, except that everything above 1 is critical.
async fn command(words: &[String]) -> ProbeResult {
    let (program, arguments) = words.split_first().ok_or("there is no command")?;
    let mut child = tokio::process::Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| format!("cannot run {program}: {error}"))?;
    let mut first = String::new();
    if let Some(out) = child.stdout.take() {
        let mut out = BufReader::new(out);
        // Output that is not text has no reason, but is not a failure either.
        let _ = (&mut out).take(4 * REASON_CHARS_MAX as u64).read_line(&mut first).await;
        // Reads and discards the rest, so that the command does not block on a full pipe.
        let _ = tokio::io::copy(&mut out, &mut tokio::io::sink()).await;
    }
    let status = child.wait().await.map_err(|error| format!("cannot wait for {program}: {error}"))?;
    let output = first.trim_end();
    let reason = if output.is_empty() { format!("{program}: {status}") } else { output.to_owned() };
    Ok(match status.code() {
        Some(0) => CheckResult::new(Health::Passing, output),
        Some(1) => CheckResult::new(Health::Warning, reason),
        Some(_) | None => CheckResult::new(Health::Critical, reason),
    })
}

/// Describes the cause of a failed connection.
fn why(error: &(dyn std::error::Error + 'static)) -> String {
    refused_certificate(error).unwrap_or_else(|| root(error).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_wait::PATIENCE;
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpSocket};

    const SOON: Duration = Duration::from_millis(300);

    async fn probe_without_tls(probe: &Probe, timeout: Duration) -> CheckResult {
        run_probe(probe, &Tls::new(), timeout).await
    }

    /// Starts a listener that responds to every connection with these bytes.
    async fn answering(answer: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        tokio::spawn(async move {
            while let Ok((mut socket, _)) = listener.accept().await {
                let mut request = [0; 1024];
                let _ = socket.read(&mut request).await;
                let _ = socket.write_all(answer.as_bytes()).await;
            }
        });
        address
    }

    /// Returns an address that refuses connections while the socket exists. A closed listener would not do: a command
    /// that another test is just starting can keep it open.
    fn refusing() -> (TcpSocket, String) {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
        let address = socket.local_addr().expect("bound").to_string();
        (socket, address)
    }

    #[tokio::test]
    async fn http_passes_with_a_status_of_two_hundred_and_something() {
        let good = answering("HTTP/1.1 204 No Content\r\n\r\n").await;
        let bad = answering("HTTP/1.1 503 Busy\r\ncontent-length: 0\r\n\r\n").await;
        let url = |address: &str| Probe::Http(format!("http://{address}/healthz"));
        assert_eq!(probe_without_tls(&url(&good), PATIENCE).await, CheckResult::new(Health::Passing, ""));
        let refused = probe_without_tls(&url(&bad), PATIENCE).await;
        assert!(refused.health == Health::Critical && refused.reason.contains("503"), "{refused:?}");
        let (_socket, closed) = refusing();
        let nobody = probe_without_tls(&url(&closed), PATIENCE).await;
        assert!(nobody.health == Health::Critical && nobody.reason.contains("refused"), "{nobody:?}");
    }

    #[tokio::test]
    async fn a_server_that_says_nothing_is_critical_when_time_is_up() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        for probe in [
            Probe::Http(format!("http://{address}/")),
            Probe::Grpc { url: format!("http://{address}"), service: String::new() },
        ] {
            let result = probe_without_tls(&probe, SOON).await;
            assert!(result.health == Health::Critical && result.reason.contains("within"), "{result:?}");
        }
        // The server listens, which is all that a TCP check needs.
        assert_eq!(probe_without_tls(&Probe::Tcp(address), PATIENCE).await.health, Health::Passing);
        let (_socket, closed) = refusing();
        assert_eq!(probe_without_tls(&Probe::Tcp(closed), PATIENCE).await.health, Health::Critical);
    }

    #[tokio::test]
    async fn grpc_passes_while_the_service_says_that_it_serves() {
        let (reporter, service) = tonic_health::server::health_reporter();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener);
        tokio::spawn(tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming));
        let probe = |service: &str| Probe::Grpc { url: url.clone(), service: service.into() };
        assert_eq!(probe_without_tls(&probe(""), PATIENCE).await.health, Health::Passing);
        reporter.set_service_status("shop", tonic_health::ServingStatus::NotServing).await;
        let result = probe_without_tls(&probe("shop"), PATIENCE).await;
        assert!(result.reason.contains("NOT_SERVING"), "{result:?}");
        assert_eq!(probe_without_tls(&probe("unheard-of"), PATIENCE).await.health, Health::Critical);
        reporter.set_service_status("shop", tonic_health::ServingStatus::Serving).await;
        assert_eq!(probe_without_tls(&probe("shop"), PATIENCE).await.health, Health::Passing);
    }

    #[tokio::test]
    async fn a_commands_exit_code_and_first_line_are_the_result() {
        let shell = |script: &str| Probe::Command(["sh", "-c", script].map(String::from).to_vec());
        let run_shell =
            |script: &'static str| async move { probe_without_tls(&shell(script), PATIENCE).await };
        assert_eq!(run_shell("exit 0").await, CheckResult::new(Health::Passing, ""));
        assert_eq!(
            run_shell("echo slow; echo more; exit 1").await,
            CheckResult::new(Health::Warning, "slow")
        );
        assert_eq!(run_shell("exit 7").await.health, Health::Critical);
        let missing = probe_without_tls(&Probe::Command(vec!["/no/such/program".into()]), PATIENCE).await;
        assert!(missing.reason.contains("cannot run"), "{missing:?}");
        let loud = run_shell("head -c 1000000 /dev/zero | tr '\\0' x").await;
        assert_eq!((loud.health, loud.reason.chars().count()), (Health::Passing, REASON_CHARS_MAX));
        let hanging = probe_without_tls(&shell("exec sleep 60"), SOON).await;
        assert!(hanging.reason.contains("no answer within"), "{hanging:?}");
    }
}
