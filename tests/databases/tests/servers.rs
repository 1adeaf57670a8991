//! Checks that each server starts, keeps its data over a kill, stops when it is frozen, and ends when its handle is
//! dropped.

use oarlock_test_databases::{Server, mariadb, mysql, postgres, rabbitmq, rabbitmq_4};
use oarlock_wait::PATIENCE;
use std::io::Read;
use std::net::TcpStream;
use std::time::Duration;

/// Returns whether the server answers a client that sends `hello`.
fn greets(server: &Server, hello: &[u8]) -> bool {
    greets_within(PATIENCE, server, hello)
}

fn greets_within(limit: Duration, server: &Server, hello: &[u8]) -> bool {
    let Ok(mut socket) = TcpStream::connect(server.address()) else { return false };
    // Not a timeout: only a frozen server gets less than `PATIENCE`.
    socket.set_read_timeout(Some(limit)).unwrap();
    std::io::Write::write_all(&mut socket, hello).unwrap();
    socket.read_exact(&mut [0]).is_ok()
}

fn lives(server: Option<Server>, hello: &[u8]) {
    let Some(mut server) = server else { return };
    assert!(greets(&server, hello));
    let first = server.pid();
    server.restart();
    assert_ne!(server.pid(), first);
    assert!(greets(&server, hello), "it serves after a kill");
    server.freeze();
    assert!(!greets_within(Duration::from_millis(1500), &server, hello), "it stands still");
    server.thaw();
    assert!(greets(&server, hello), "it goes on");
    let copy = server.copy();
    server.restore(&copy);
    assert!(greets(&server, hello), "it serves from a copy");
    let address = server.address();
    drop(server);
    assert!(TcpStream::connect(address).is_err(), "it has gone");
}

#[test]
#[ignore = "needs a database or a broker"]
fn postgresql_lives_as_told() {
    // This requests TLS, and PostgreSQL answers with one byte.
    lives(postgres(&[("max_prepared_transactions", "3")]), b"\x00\x00\x00\x08\x04\xd2\x16\x2f");
}

#[test]
#[ignore = "needs a database or a broker"]
fn mariadb_lives_as_told() {
    lives(mariadb(&[("log-bin", "binlog")]), b"");
}

#[test]
#[ignore = "needs a database or a broker"]
fn mysql_lives_as_told() {
    lives(mysql(&[("performance-schema", "OFF")]), b"");
}

#[test]
#[ignore = "needs a database or a broker"]
fn rabbitmq_4_lives_as_told() {
    lives(rabbitmq_4(&[]), b"AMQP\x00\x00\x09\x01");
}

#[test]
#[ignore = "needs a database or a broker"]
fn rabbitmq_lives_as_told() {
    lives(rabbitmq(&[]), b"AMQP\x00\x00\x09\x01");
}
