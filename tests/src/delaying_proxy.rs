//! Proxy that delays the bytes between a client and a member.

use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

/// A proxy that listens on a port of its own and forwards to another port. Like a slow network, it also delivers the
/// bytes of a sender that has gone.
pub struct DelayingProxy {
    /// URL of the proxy.
    pub url: String,
    requests: watch::Sender<Duration>,
    responses: watch::Sender<Duration>,
    task: JoinHandle<()>,
}

impl DelayingProxy {
    /// Starts a proxy in front of `target`, without a delay.
    pub async fn start(target: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        let ((requests, there), (responses, back)) =
            (watch::channel(Duration::ZERO), watch::channel(Duration::ZERO));
        let task = tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                tokio::spawn(forward(near, target, there.clone(), back.clone()));
            }
        });
        Self { url, requests, responses, task }
    }

    /// Sets the delays of both directions. They also apply to bytes that are already waiting.
    pub fn delay(&self, requests: Duration, responses: Duration) {
        self.requests.send_replace(requests);
        self.responses.send_replace(responses);
    }
}

impl Drop for DelayingProxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn forward(
    mut near: TcpStream,
    target: u16,
    there: watch::Receiver<Duration>,
    back: watch::Receiver<Duration>,
) -> io::Result<()> {
    let mut far = TcpStream::connect(("127.0.0.1", target)).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let ((near_read, near_write), (far_read, far_write)) = (near.split(), far.split());
    let (there, back) = tokio::join!(copy(near_read, far_write, there), copy(far_read, near_write, back));
    there.and(back)
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut delay: watch::Receiver<Duration>,
) -> io::Result<()> {
    let (parts, mut waiting) = mpsc::unbounded_channel();
    let receive = async move {
        let mut part = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut part).await {
            let _ = parts.send((Instant::now(), part[..length].to_vec()));
        }
    };
    let deliver = async move {
        while let Some((received, part)) = waiting.recv().await {
            loop {
                let due = received + *delay.borrow_and_update();
                if due <= Instant::now() {
                    break;
                }
                tokio::select! {
                    () = sleep_until(due) => {}
                    Ok(()) = delay.changed() => {}
                }
            }
            to.write_all(&part).await?;
        }
        to.shutdown().await
    };
    tokio::join!(receive, deliver).1
}
