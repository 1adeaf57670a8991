//! Servers that do the least possible work for etcd's puts and gets. They show what the clients and the machine allow.
//!
//! Each process listens on a free port of loopback, and prints its address. It has one thread.

mod calls;
mod relay;

use calls::CallReader;
use clap::Parser;
use relay::PutQueue;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

#[derive(Parser)]
enum BaselineRole {
    /// Answer each call at once, and store nothing
    Empty,
    /// Pass each put to two followers, sync it, and answer when one follower has synced it, too
    Leader {
        /// New file for the puts
        log: PathBuf,
        /// Address of a follower
        first: SocketAddr,
        /// Address of the other follower
        second: SocketAddr,
    },
    /// Sync and acknowledge what the leader sends
    Follower {
        /// New file for the puts
        log: PathBuf,
    },
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> io::Result<()> {
    let role = BaselineRole::parse();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    let relay = match role {
        BaselineRole::Empty => None,
        BaselineRole::Leader { log, first, second } => Some(PutQueue::start(&log, [first, second]).await?),
        BaselineRole::Follower { log } => {
            let log = relay::BareLog::create(&log)?;
            println!("{address}");
            return relay::follow(listener.accept().await?.0.into_std()?, log);
        }
    };
    println!("{address}");
    loop {
        let (socket, _) = listener.accept().await?;
        // A client that leaves is no error of the server.
        tokio::spawn(serve(socket, relay.clone()));
    }
}

/// Answers all calls that arrive together with one write.
async fn serve(mut socket: TcpStream, relay: Option<PutQueue>) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let mut reader = CallReader::new();
    while socket.read_buf(reader.input()).await? > 0 {
        let batch = reader.take_calls()?;
        if let Some(relay) = &relay
            && !batch.puts.is_empty()
        {
            relay.write(batch.puts).await?;
        }
        socket.write_all(&batch.responses).await?;
    }
    Ok(())
}
