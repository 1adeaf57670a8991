//! TCP proxy that can delay and record bytes, and lose responses.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

/// Time for which requests are still forwarded after responses begin to be lost. On a busy machine, the request whose
/// response is to be lost may leave late.
const GRACE: Duration = Duration::from_secs(2);

/// A proxy that listens on a loopback port of its own and forwards to another one. Like a slow network, it also
/// delivers the bytes of a sender that has gone.
pub struct TestProxy {
    /// Port on which the proxy listens.
    pub port: u16,
    /// The same address as a URL, with `http://`.
    pub url: String,
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

/// State that all connections of a proxy share.
#[derive(Default)]
struct Shared {
    request_delay: watch::Sender<Duration>,
    response_delay: watch::Sender<Duration>,
    /// End of the time in which new connections are refused. Each change cuts the open connections.
    refuse_until: watch::Sender<Option<Instant>>,
    recorded: Option<Mutex<Vec<u8>>>,
}

impl TestProxy {
    /// Starts a proxy in front of the port `target`.
    pub async fn start(target: u16) -> Self {
        Self::listen(target, Shared::default()).await
    }

    /// Starts a proxy that also records all bytes.
    pub async fn recording(target: u16) -> Self {
        Self::listen(target, Shared { recorded: Some(Mutex::default()), ..Shared::default() }).await
    }

    async fn listen(target: u16, shared: Shared) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let shared = Arc::new(shared);
        let task = tokio::spawn(accept(listener, target, shared.clone()));
        Self { port: address.port(), url: format!("http://{address}"), shared, task }
    }

    /// Sets the delays of both directions. They also apply to bytes that are already waiting.
    pub fn delay(&self, requests: Duration, responses: Duration) {
        self.shared.request_delay.send_replace(requests);
        self.shared.response_delay.send_replace(responses);
    }

    /// Loses all responses on the open connections, which forward requests for a moment longer and are then cut.
    /// Refuses new connections for `time`.
    pub fn lose_responses(&self, time: Duration) {
        self.shared.refuse_until.send_replace(Some(Instant::now() + time));
    }

    /// Returns the bytes of both directions.
    ///
    /// # Panics
    /// If the proxy was not started by [`recording`](Self::recording).
    pub fn recorded(&self) -> Vec<u8> {
        let recorded = self.shared.recorded.as_ref().expect("the proxy records");
        recorded.lock().expect("no code panics while it holds the bytes").clone()
    }
}

impl Drop for TestProxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn accept(listener: TcpListener, target: u16, shared: Arc<Shared>) {
    while let Ok((client, _)) = listener.accept().await {
        tokio::spawn(forward(client, target, shared.clone()));
    }
}

async fn forward(mut client: TcpStream, target: u16, shared: Arc<Shared>) -> io::Result<()> {
    let mut refuse_until = shared.refuse_until.subscribe();
    if refuse_until.borrow().is_some_and(|until| Instant::now() < until) {
        return Ok(());
    }

    let mut server = TcpStream::connect(("127.0.0.1", target)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();

    let requests = async {
        shared.copy(from_client, to_server, &shared.request_delay).await;
        Ok(())
    };
    let responses = async {
        tokio::select! {
            // The loss is checked first, so that no response passes once it has begun.
            biased;
            _ = refuse_until.changed() => {
                let until = refuse_until.borrow().expect("a loss has its end");
                sleep_until(until.min(Instant::now() + GRACE)).await;
                Err(io::Error::from(io::ErrorKind::ConnectionAborted))
            }
            () = shared.copy(from_server, to_client, &shared.response_delay) => Ok(()),
        }
    };
    tokio::try_join!(requests, responses).map(drop)
}

impl Shared {
    /// Forwards one direction of a connection until its sender closes it.
    async fn copy(&self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, delay: &watch::Sender<Duration>) {
        let (parts, mut waiting) = mpsc::unbounded_channel();
        let receive = async move {
            let mut buffer = vec![0; 64 << 10];
            while let Ok(length @ 1..) = from.read(&mut buffer).await {
                let part = &buffer[..length];
                if let Some(recorded) = &self.recorded {
                    recorded.lock().expect("no code panics while it holds the bytes").extend_from_slice(part);
                }
                let _ = parts.send((Instant::now(), part.to_vec()));
            }
        };

        let deliver = async move {
            while let Some((received, part)) = waiting.recv().await {
                sleep_until_due(received, delay.subscribe()).await;
                to.write_all(&part).await?;
            }
            to.shutdown().await
        };

        // An error means that the receiver has gone. The other direction passes that on.
        let _ = tokio::join!(receive, deliver);
    }
}

/// Sleeps until `delay` after `received`. The delay may change meanwhile.
async fn sleep_until_due(received: Instant, mut delay: watch::Receiver<Duration>) {
    loop {
        let due = received + *delay.borrow_and_update();
        if due <= Instant::now() {
            return;
        }
        tokio::select! {
            () = sleep_until(due) => {}
            Ok(()) = delay.changed() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// Returns a recording proxy, the client's and the server's end of a connection through it, and the server's listener.
    async fn connection() -> (TestProxy, TcpStream, TcpStream, TcpListener) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let proxy = TestProxy::recording(listener.local_addr().expect("it is bound").port()).await;
        let mut client = TcpStream::connect(("127.0.0.1", proxy.port)).await.expect("it listens");
        let (mut server, _) = listener.accept().await.expect("the proxy connects");
        assert!(arrives(b'a', &mut client, &mut server).await);
        assert!(arrives(b'b', &mut server, &mut client).await);
        (proxy, client, server, listener)
    }

    async fn arrives(byte: u8, from: &mut TcpStream, to: &mut TcpStream) -> bool {
        from.write_u8(byte).await.expect("sent");
        to.read_u8().await.ok() == Some(byte)
    }

    #[tokio::test]
    async fn requests_arrive_while_responses_are_lost() {
        let (proxy, mut client, mut server, _listener) = connection().await;
        proxy.lose_responses(HOUR);
        assert!(arrives(b'c', &mut client, &mut server).await);
        assert!(!arrives(b'd', &mut server, &mut client).await);

        let mut refused = TcpStream::connect(("127.0.0.1", proxy.port)).await.expect("it listens");
        assert!(refused.read_u8().await.is_err());
    }

    #[tokio::test]
    async fn a_delayed_request_arrives_after_its_sender_has_gone() {
        let (proxy, mut client, mut server, _listener) = connection().await;
        proxy.delay(HOUR, Duration::ZERO);
        client.write_u8(b'c').await.expect("sent");
        drop(client);
        assert!(crate::stays_pending(Duration::from_millis(100), server.read_u8()).await);

        proxy.delay(Duration::ZERO, Duration::ZERO);
        assert_eq!(server.read_u8().await.ok(), Some(b'c'));
        assert_eq!(proxy.recorded(), b"abc");
    }
}
