//! Writes to a client's socket, and ends the connection so that the last bytes arrive.

use crate::memory::BULK_BYTES;
use crate::port::ZooKeeperPort;
use crate::response::LENGTH_BYTES;
use bytes::{Buf, Bytes};
use oarlock_base::ledger::ClientAccount;
use oarlock_base::net::{NetStream, WriteHalf};
use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWriteExt, ReadBuf};

/// The way in which output is divided into writes.
pub(crate) enum WriteUnits {
    /// Each write takes as much as it can.
    Any,
    /// No write has parts of two frames, so each frame ends a record of TLS. kazoo waits for its socket before each
    /// frame, and would never see one that was decrypted together with the frame before.
    Frames { unsent_of_frame: usize },
}

/// Sends all bytes. If the future is dropped, `output` has those that are left.
pub(crate) async fn send(
    writer: &mut WriteHalf<'_>,
    output: &mut Bytes,
    units: &mut WriteUnits,
    account: &ClientAccount,
) -> io::Result<()> {
    while !output.is_empty() {
        let unsent = match units {
            WriteUnits::Any => &mut output.len(),
            WriteUnits::Frames { unsent_of_frame } => unsent_of_frame,
        };
        if *unsent == 0 {
            *unsent = LENGTH_BYTES + (&output[..]).get_u32() as usize;
        }

        let bytes = writer.write(&output[..*unsent]).await?;
        if bytes == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        *unsent -= bytes;
        output.advance(bytes);
        account.note_sent(bytes);
    }
    // An empty rest would keep the buffer.
    *output = Bytes::new();
    writer.flush().await
}

/// Sends the last bytes, and reads until the client closes. With unread bytes, the system would reset the connection, and
/// the client could lose the last ones.
pub(crate) async fn farewell(port: &ZooKeeperPort, stream: &mut NetStream, last: Bytes) -> io::Result<()> {
    stream.write_all(&last).await?;
    // The memory is free now, however long the client stays.
    drop(last);
    stream.shutdown().await?;

    // A client may go on sending megabytes of requests.
    loop {
        match poll_fn(|context| poll_discard(stream, context)).await? {
            0 => return Ok(()),
            BULK_BYTES => port.wait_for_bulk_turn(BULK_BYTES).await,
            _ => {}
        }
    }
}

/// Drops up to [`BULK_BYTES`] of input, and returns their number. A connection that waits holds no buffer.
fn poll_discard(stream: &mut NetStream, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
    let mut space = [MaybeUninit::uninit(); BULK_BYTES];
    let mut dropped = ReadBuf::uninit(&mut space);
    Pin::new(stream).poll_read(context, &mut dropped).map_ok(|()| dropped.filled().len())
}
