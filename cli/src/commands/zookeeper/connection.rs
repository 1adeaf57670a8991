//! A minimal client of ZooKeeper's protocol, which only reads.
//!
//! The library `zookeeper-client` does not tell null data from empty data, and the comparison must.

use bytes::{BufMut, Bytes};
use oarlock_client::Tls;
use oarlock_types::tree::jute::{JuteReader, put_bytes};
use std::collections::VecDeque;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufStream};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

const SESSION_TIMEOUT_MS: i32 = 40_000;
const AUTH_XID: i32 = -4;
const AUTH: i32 = 100;
const SYNC: i32 = 9;
const CLOSE: i32 = -11;
/// Error code of a server that requires a login.
const LOGIN_REQUIRED: i32 = -124;
/// Time for which a broken connection is replaced. A member closes its connections when the leader changes.
const RECONNECT_TIME: Duration = Duration::from_secs(30);
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);

/// A read of one znode, with its opcode.
#[derive(Clone, Copy, Debug)]
pub(super) enum ZnodeRead {
    Data = 4,
    Acl = 6,
    Children = 8,
}

/// The body of a reply, or ZooKeeper's error code.
pub(super) type ZnodeReply = Result<JuteReader, i32>;

/// A server's port for ZooKeeper's clients, and the way to use it.
pub(super) struct ZnodeServer {
    /// Host and port.
    pub(super) address: String,
    pub(super) tls: Option<Tls>,
    /// `user:password` for the scheme `digest`.
    pub(super) login: Option<String>,
    /// Time limit for connecting, and for each reply.
    pub(super) timeout: Duration,
}

/// Reads from one server, whose replies come in the order of the requests. If the connection breaks, the open requests
/// are repeated in a new session.
pub(super) struct ZnodeReader<'a> {
    server: &'a ZnodeServer,
    session: ReadingSession,
    /// The opcodes and bodies of the requests without a reply, oldest first.
    open: VecDeque<(i32, Vec<u8>)>,
    /// The number of open requests that `session` has sent.
    sent: usize,
}

impl<'a> ZnodeReader<'a> {
    pub(super) async fn connect(server: &'a ZnodeServer) -> io::Result<Self> {
        let session = within(server.timeout, ReadingSession::open(server)).await?;
        Ok(Self { server, session, open: VecDeque::new(), sent: 0 })
    }

    /// Returns the low byte of the server's `myid`, with which ZooKeeper begins the id of each session.
    pub(super) fn server_id(&self) -> u8 {
        self.session.id.to_be_bytes()[0]
    }

    /// Queues a read, which the next call of [`reply`](Self::reply) sends.
    pub(super) fn request(&mut self, read: ZnodeRead, path: &[u8]) {
        let mut body = Vec::new();
        put_bytes(&mut body, path);
        if let ZnodeRead::Data | ZnodeRead::Children = read {
            // No watch.
            body.push(0);
        }
        self.open.push_back((read as i32, body));
    }

    /// Waits for the reply to the oldest open request.
    pub(super) async fn reply(&mut self) -> io::Result<ZnodeReply> {
        let limit = self.server.timeout;
        let mut result = within(limit, self.exchange()).await;
        let deadline = Instant::now() + RECONNECT_TIME;
        if let Err(error) = &result {
            eprintln!("warning: {error}; connecting again");
        }
        while result.is_err() && Instant::now() < deadline {
            sleep(RECONNECT_PAUSE).await;
            result = within(limit, self.exchange_in_new_session()).await;
        }
        result
    }

    /// Ends the session. If that fails, the session expires by itself.
    pub(super) async fn close(mut self) {
        let _ = within(self.server.timeout, self.session.call(CLOSE, &[])).await;
    }

    async fn exchange(&mut self) -> io::Result<ZnodeReply> {
        if self.sent < self.open.len() {
            for (opcode, body) in self.open.range(self.sent..) {
                self.session.write_request(*opcode, body).await?;
            }
            self.session.socket.flush().await?;
            self.sent = self.open.len();
        }
        let reply = self.session.read_reply().await?;
        self.open.pop_front();
        self.sent -= 1;
        Ok(reply)
    }

    async fn exchange_in_new_session(&mut self) -> io::Result<ZnodeReply> {
        self.session = ReadingSession::open(self.server).await?;
        self.sent = 0;
        self.exchange().await
    }
}

/// A connection with or without TLS.
trait ZnodeSocket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ZnodeSocket for T {}

/// A session on one connection.
struct ReadingSession {
    socket: BufStream<Box<dyn ZnodeSocket>>,
    id: i64,
    last_xid: i32,
}

impl ReadingSession {
    /// Opens a session, logs in, and waits until the server has caught up.
    async fn open(server: &ZnodeServer) -> io::Result<Self> {
        let plain = TcpStream::connect(&server.address).await?;
        plain.set_nodelay(true)?;
        let host = server.address.rsplit_once(':').map_or("", |(host, _)| host);
        let socket: Box<dyn ZnodeSocket> = match &server.tls {
            Some(tls) => Box::new(tls.connect(host, plain).await?),
            None => Box::new(plain),
        };
        let mut session = Self { socket: BufStream::new(socket), id: 0, last_xid: 0 };
        // Length, version, last zxid, timeout, session id, and a password of 16 zeros.
        let request = [44, 0, 0, 0, SESSION_TIMEOUT_MS, 0, 0, 16, 0, 0, 0, 0].map(i32::to_be_bytes);
        session.socket.write_all(request.as_flattened()).await?;
        session.socket.flush().await?;
        let mut response = JuteReader::new(session.read_frame().await.map_err(explain_refusal)?);
        let _version_and_timeout = response.long().map_err(io::Error::other)?;
        session.id = response.long().map_err(io::Error::other)?;
        if let Some(login) = &server.login {
            let mut body = vec![0; 4];
            put_bytes(&mut body, b"digest");
            put_bytes(&mut body, login.as_bytes());
            session.call(AUTH, &body).await?;
        }
        session.call(SYNC, b"\0\0\0\x01/").await?;
        Ok(session)
    }

    async fn call(&mut self, opcode: i32, body: &[u8]) -> io::Result<()> {
        self.write_request(opcode, body).await?;
        self.socket.flush().await?;
        let refused = |code| match code {
            LOGIN_REQUIRED => io::Error::other(
                "the server requires a login, and verify has no SASL. Turn that requirement off until you have verified",
            ),
            _ => io::Error::other(format!("the server refuses the session with error {code}")),
        };
        self.read_reply().await?.map(drop).map_err(refused)
    }

    async fn write_request(&mut self, opcode: i32, body: &[u8]) -> io::Result<()> {
        self.last_xid = self.last_xid % i32::MAX + 1;
        let mut frame = Vec::with_capacity(12 + body.len());
        frame.put_u32(u32::try_from(8 + body.len()).map_err(io::Error::other)?);
        frame.put_i32(if opcode == AUTH { AUTH_XID } else { self.last_xid });
        frame.put_i32(opcode);
        frame.put_slice(body);
        self.socket.write_all(&frame).await
    }

    async fn read_reply(&mut self) -> io::Result<ZnodeReply> {
        let mut reader = JuteReader::new(self.read_frame().await?);
        let _xid = reader.int().map_err(io::Error::other)?;
        let _zxid = reader.long().map_err(io::Error::other)?;
        let code = reader.int().map_err(io::Error::other)?;
        Ok(if code == 0 { Ok(reader) } else { Err(code) })
    }

    async fn read_frame(&mut self) -> io::Result<Bytes> {
        let length = u64::from(self.socket.read_u32().await?);
        // The buffer grows with the bytes that arrive, because another kind of server may send any length.
        let mut frame = Vec::new();
        if (&mut self.socket).take(length).read_to_end(&mut frame).await? as u64 != length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(frame.into())
    }
}

fn is_closed(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
}

/// Explains why a server has not answered the first request. The protocol has no message for that.
fn explain_refusal(error: io::Error) -> io::Error {
    if !is_closed(&error) {
        return oarlock_tls::reasons::of(&error).map_or(error, io::Error::other);
    }
    io::Error::other(
        "the server has closed the connection. Check that this is its port for ZooKeeper's clients, and that the \
         cluster has a leader. A port with TLS needs --secure, and with authentication, --cert must name a user",
    )
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    match timeout(limit, work).await {
        Ok(Err(error)) if is_closed(&error) => Err(io::Error::other("the server has closed the connection")),
        Ok(result) => result,
        Err(_) => Err(io::Error::other("the server has not answered in time; --timeout allows more")),
    }
}
