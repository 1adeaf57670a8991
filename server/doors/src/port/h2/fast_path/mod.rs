//! Fast path for short unary calls, which bypasses the `h2` crate. Otherwise the work of `h2` would be a third of the
//! cost of a read.
//!
//! ```text
//!            ┌─► incoming ─► short calls ─► the connection's task ─► responses ─┐
//! socket ────┤                                                                  ├─► outgoing ─► socket
//!            └─► all other frames ─► h2 ─► tasks of their own ─► h2 ────────────┘
//! ```
//!
//! A call is short if its message comes in a single DATA frame of at most 16 KiB. Later frames of its stream are
//! dropped. `h2` gets a socket on which the client seems to make no short calls. Streams, watches, large messages and
//! violations of the protocol are left to `h2`.
//!
//! | file | purpose |
//! | --- | --- |
//! | `incoming` | takes short calls out of the client's frames, and leaves the rest to `h2` |
//! | `outgoing` | sends the frames of `h2` and the responses of short calls within the client's flow-control windows |
//! | `head` | recognizes short calls by their headers |
//! | `hpack`, `huffman` | decode and encode header blocks |
//! | `frame` | reads and writes HTTP/2 frames |

mod frame;
#[cfg(any(test, fuzzing))]
pub(super) mod fuzzing;
mod head;
mod hpack;
mod huffman;
mod incoming;
mod outgoing;
#[cfg(test)]
mod tests;

use super::UnaryBody;
use super::table::CallTable;
use crate::port::unary::CallResult;
use futures::future::AbortHandle;
use incoming::FastPathReader;
pub(super) use incoming::ShortCall;
use outgoing::Outgoing;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum number of bytes that are read at once.
const READ_BYTES: usize = 16 << 10;

/// Short calls of one connection.
pub(super) struct FastPath<'s, S>(Arc<Mutex<Core<'s, S>>>);

/// Socket of the connection, as `h2` sees it.
pub(super) struct H2Socket<'s, S>(Arc<Mutex<Core<'s, S>>>);

/// State that the connection's task and `h2` share.
struct Core<'s, S> {
    socket: S,
    incoming: FastPathReader<'s>,
    outgoing: Outgoing,
    /// Number of bytes in `incoming.passed` that `h2` has read.
    given: usize,
    /// Set when the client sends no more.
    is_ended: bool,
    /// Set during the handshake, while `h2` writes to the socket as soon as it can. Later all frames of a round are
    /// written in one piece.
    is_greeting: bool,
    /// Set while `h2` can neither read nor write, because too many bytes wait for the socket. So a client that does not
    /// take responses cannot send more requests.
    is_held: bool,
}

impl<'s, S: AsyncRead + AsyncWrite + Unpin> FastPath<'s, S> {
    /// Takes short calls of the table `calls` out of the data from `socket`. `h2` must get the second value as its
    /// socket. At most `open_max` calls may be open, or have responses that the client has not taken.
    pub(super) fn new(socket: S, calls: &'s CallTable, open_max: usize) -> (Self, H2Socket<'s, S>) {
        let core = Arc::new(Mutex::new(Core {
            socket,
            incoming: FastPathReader::new(calls, open_max),
            outgoing: Outgoing::default(),
            given: 0,
            is_ended: false,
            is_greeting: true,
            is_held: false,
        }));
        (Self(core.clone()), H2Socket(core))
    }

    /// Ends the handshake. From now on, only [`poll_write`](Self::poll_write) writes to the socket.
    pub(super) fn greeted(&self) {
        self.core().is_greeting = false;
    }

    /// Leaves all further calls to `h2`, which is about to shut the connection down.
    pub(super) fn stop(&self) {
        self.core().incoming.begin_shutdown();
    }

    /// Moves the calls that have arrived to the end of `calls`.
    pub(super) fn take(&self, calls: &mut Vec<ShortCall<'s>>) {
        calls.append(&mut self.core().incoming.arrived);
    }

    /// Sends the response of a call. Does nothing if the client has cancelled the call.
    pub(super) fn answer(&self, stream: u32, answer: CallResult<UnaryBody>) {
        self.core().outgoing.answer(stream, answer);
    }

    /// Returns true if the client still waits for the response on this stream.
    pub(super) fn is_awaited(&self, stream: u32) -> bool {
        self.core().outgoing.is_awaited(stream)
    }

    /// Returns true if responses wait for the client.
    pub(super) fn is_backed_up(&self) -> bool {
        self.core().outgoing.is_backed_up()
    }

    /// Registers the work on a call, which is aborted if the client cancels the call.
    pub(super) fn works(&self, stream: u32, work: AbortHandle) {
        self.core().outgoing.works(stream, work);
    }

    /// Reads on after `h2` has ended, for the client's window updates. Completes when the client sends no more.
    pub(super) fn poll_end(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut core = self.core();
        while !core.is_ended {
            ready!(core.poll_read(context))?;
            core.incoming.passed.clear();
        }
        Poll::Ready(Ok(()))
    }

    /// Returns true if all calls are answered and the responses written.
    pub(super) fn is_idle(&self) -> bool {
        self.core().outgoing.is_idle()
    }

    /// Returns true if the socket has taken all frames that were ready.
    pub(super) fn is_written(&self) -> bool {
        self.core().outgoing.is_written()
    }

    /// Writes the frames that are ready. Returns true if `h2` was held up and can go on now.
    pub(super) fn poll_write(&self, context: &mut Context<'_>) -> io::Result<bool> {
        let mut core = self.core();
        let Core { socket, outgoing, is_held, .. } = &mut *core;
        if let Poll::Ready(Err(error)) = outgoing.poll_write(socket, context) {
            return Err(error);
        }
        let can_go_on = *is_held && !outgoing.is_full();
        *is_held &= !can_go_on;
        Ok(can_go_on)
    }

    /// Shuts the socket down.
    pub(super) fn poll_shutdown(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.core().socket).poll_shutdown(context)
    }

    fn core(&self) -> MutexGuard<'_, Core<'s, S>> {
        lock(&self.0)
    }
}

fn lock<'c, 's, S>(core: &'c Mutex<Core<'s, S>>) -> MutexGuard<'c, Core<'s, S>> {
    core.lock().expect("no code panics while it holds the connection")
}

impl<S: AsyncRead + AsyncWrite + Unpin> Core<'_, S> {
    /// Reads from the socket once.
    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut space = [const { MaybeUninit::uninit() }; READ_BYTES];
        let mut space = ReadBuf::uninit(&mut space);
        ready!(Pin::new(&mut self.socket).poll_read(context, &mut space))?;
        self.is_ended = space.filled().is_empty();
        self.incoming.take(space.filled(), &mut self.outgoing);
        Poll::Ready(Ok(()))
    }

    /// Copies received data for `h2` into `buffer`. Returns true if there was any.
    fn give(&mut self, buffer: &mut ReadBuf<'_>) -> bool {
        let left = &self.incoming.passed[self.given..];
        let count = left.len().min(buffer.remaining());
        buffer.put_slice(&left[..count]);
        self.given += count;
        if count == left.len() {
            self.given = 0;
            self.incoming.passed = Vec::new();
        }
        count > 0
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for H2Socket<'_, S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut core = lock(&self.0);
        while !core.give(buffer) && !core.is_ended {
            if core.outgoing.is_full() {
                core.is_held = true;
                return Poll::Pending;
            }
            ready!(core.poll_read(context))?;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for H2Socket<'_, S> {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut core = lock(&self.0);
        let Core { incoming, outgoing, is_held, .. } = &mut *core;
        let taken = outgoing.take(bytes);
        outgoing.ended.drain(..).for_each(|(stream, is_broken_off)| incoming.ended(stream, is_broken_off));
        if taken == 0 && !bytes.is_empty() {
            // The connection's task writes next, and then polls `h2` again. The same holds when `h2` cannot read.
            *is_held = true;
            return Poll::Pending;
        }
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut core = lock(&self.0);
        let Core { socket, outgoing, is_greeting, .. } = &mut *core;
        if *is_greeting { outgoing.poll_write(socket, context) } else { Poll::Ready(Ok(())) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The socket stays open, because responses of short calls may still have to be sent.
        Poll::Ready(Ok(()))
    }
}
