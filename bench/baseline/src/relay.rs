//! The least work for a write that two of three processes have synced: no elections, no state, no checksums.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};

/// Size of a log. When it is full, it is overwritten from the beginning.
const LOG_BYTES: usize = 64 << 20;
/// Number of connections whose puts may wait for the next batch.
const WAITING_MAX: usize = 4096;

/// A file whose blocks exist already, so that a sync changes no metadata.
pub struct BareLog {
    file: File,
    end: usize,
}

impl BareLog {
    pub fn create(path: &Path) -> io::Result<Self> {
        let mut file = File::create_new(path)?;
        // The system would cache one large write in large pages, and each sync would write such a page.
        for _ in 0..LOG_BYTES / 4096 {
            file.write_all(&[0; 4096])?;
        }
        file.sync_all()?;
        Ok(Self { file, end: 0 })
    }

    fn append_and_sync(&mut self, batch: &[u8]) -> io::Result<()> {
        if self.end + batch.len() > LOG_BYTES {
            self.end = 0;
        }
        self.file.write_all_at(batch, self.end as u64)?;
        self.end += batch.len();
        self.file.sync_data()
    }
}

/// Puts, with the sender that reports when they are stored.
type WaitingPuts = (Vec<u8>, oneshot::Sender<()>);

/// The leader's queue of puts.
#[derive(Clone)]
pub struct PutQueue(mpsc::Sender<WaitingPuts>);

impl PutQueue {
    /// Connects to the followers, and starts the task that leads them.
    pub async fn start(log: &Path, [first, second]: [SocketAddr; 2]) -> io::Result<Self> {
        let log = BareLog::create(log)?;
        let followers = [BareFollower::connect(first).await?, BareFollower::connect(second).await?];
        let (sender, waiting) = mpsc::channel(WAITING_MAX);
        tokio::spawn(async move {
            if let Err(error) = lead(waiting, log, followers).await {
                eprintln!("the leader has stopped: {error}");
            }
        });
        Ok(Self(sender))
    }

    /// Returns when the leader and one follower have synced the puts.
    pub async fn write(&self, puts: Vec<u8>) -> io::Result<()> {
        let (stored, is_stored) = oneshot::channel();
        self.0.send((puts, stored)).await.map_err(io::Error::other)?;
        is_stored.await.map_err(io::Error::other)
    }
}

/// The leader's connection to a follower, which acknowledges each batch with one byte.
struct BareFollower {
    socket: TcpStream,
    acknowledged: usize,
}

impl BareFollower {
    async fn connect(address: SocketAddr) -> io::Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        Ok(Self { socket, acknowledged: 0 })
    }

    async fn wait_for(&mut self, batches: usize) -> io::Result<()> {
        while self.acknowledged < batches {
            match self.socket.read(&mut [0; 256]).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                acknowledgements => self.acknowledged += acknowledgements,
            }
        }
        Ok(())
    }
}

/// Stores all waiting puts as one batch, which begins with its length.
async fn lead(
    mut waiting: mpsc::Receiver<WaitingPuts>,
    mut log: BareLog,
    [mut first, mut second]: [BareFollower; 2],
) -> io::Result<()> {
    let mut taken = Vec::new();
    let mut batches = 0;
    while waiting.recv_many(&mut taken, WAITING_MAX).await > 0 {
        let length = taken.iter().map(|(puts, _)| puts.len()).sum::<usize>();
        let mut batch = length.to_le_bytes().to_vec();
        taken.iter().for_each(|(puts, _)| batch.extend_from_slice(puts));
        first.socket.write_all(&batch).await?;
        second.socket.write_all(&batch).await?;
        log.append_and_sync(&batch)?;
        batches += 1;
        tokio::select! {
            acknowledged = first.wait_for(batches) => acknowledged?,
            acknowledged = second.wait_for(batches) => acknowledged?,
        }
        for (_, stored) in taken.drain(..) {
            // The client may have left.
            let _ = stored.send(());
        }
    }
    Ok(())
}

/// Syncs and acknowledges each batch, until the leader has ended.
pub fn follow(leader: std::net::TcpStream, mut log: BareLog) -> io::Result<()> {
    leader.set_nonblocking(false)?;
    leader.set_nodelay(true)?;
    let mut reader = BufReader::new(&leader);
    let mut batch = Vec::new();
    loop {
        let mut length = [0; size_of::<usize>()];
        reader.read_exact(&mut length)?;
        batch.resize(usize::from_le_bytes(length), 0);
        reader.read_exact(&mut batch)?;
        log.append_and_sync(&batch)?;
        (&leader).write_all(&[1])?;
    }
}
