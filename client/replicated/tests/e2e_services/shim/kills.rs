//! Tests with a bank in Python behind two shims that are killed again and again.

use crate::harness::{CallResponse, ServerCluster, own_address, pay, program, request, send};
use futures::future::join_all;
use http::Method;
use oarlock_replicated::shim::Operator;
use oarlock_test_cluster::{PATIENCE, Polling, binary, eventually, finished};
use rand::Rng;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;

const BACKEND: &str = include_str!("backend.py");
/// Time for which shims are killed. It lasts longer if too little has happened.
const DISORDER: Duration = Duration::from_secs(20);
const CALLERS: usize = 8;
/// Number of orders below which a run proves too little.
const ORDERS_MIN: usize = 20;

/// Final responses by order.
type Responses = BTreeMap<String, CallResponse>;

/// The real `oarlock shim`, and a cluster.
struct Program {
    oarlock: PathBuf,
    cluster: ServerCluster,
}

impl Program {
    /// Starts the cluster.
    async fn find() -> Self {
        Self { oarlock: binary("oarlock"), cluster: ServerCluster::start().await }
    }

    fn start(&self, backend: &str, listen: SocketAddr, route: &str) -> Child {
        let mut command = program(&self.oarlock);
        command.args(["shim", "--name", "bank", "--reply-timeout", "5s", "--route", route]);
        command.args(["--backend", backend, "--listen", &listen.to_string()]);
        command.env("OARLOCK_ENDPOINTS", &self.cluster.urls[0]).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().expect("util-linux has setpriv")
    }
}

/// Starts the bank, and returns its address.
pub(crate) async fn start_bank() -> (Child, SocketAddr) {
    let mut command = program("python3");
    let mut bank = command
        .args(["-c", BACKEND])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("util-linux has setpriv");
    let output = bank.stdout.take().expect("it is piped");
    let port =
        BufReader::new(output).lines().next_line().await.expect("text").expect("Python 3 is installed");
    (bank, format!("127.0.0.1:{port}").parse().expect("a port"))
}

/// Sends a call until there is a final response.
async fn insist(shims: [SocketAddr; 2], order: &str) -> CallResponse {
    let mut polling = Polling::start();
    loop {
        let to = shims[rand::rng().random_range(0..2)];
        let call = request(to, Method::POST, "/pay", &[("idempotency-key", order)], order);
        match send(call).await {
            Ok(told) if told.is_final() => return told,
            other => tokio::time::sleep(polling.next_pause(|| format!("{order}: {other:?}"))).await,
        }
    }
}

/// Sends orders while shims are killed, at least until one response meets `is_wanted`. Returns the response to each order, the
/// number of its executions, and the calls that are listed as unknown.
async fn run(
    route: &str,
    is_wanted: fn(&CallResponse) -> bool,
) -> (Responses, BTreeMap<String, u32>, BTreeSet<String>) {
    let shim = Program::find().await;
    let (_bank, bank) = start_bank().await;
    let backend = format!("http://{bank}");
    let shims = [own_address(), own_address()];
    let mut running = shims.map(|listen| shim.start(&backend, listen, route));
    let begun = Instant::now();
    let told = RefCell::new(Responses::new());
    let is_over = || {
        let told = told.borrow();
        let is_enough = told.len() > ORDERS_MIN && told.values().any(is_wanted);
        begun.elapsed() > if is_enough { DISORDER } else { PATIENCE }
    };

    let send_orders = async |caller: usize| {
        for number in (0..).take_while(|_: &u32| !is_over()) {
            let order = format!("{caller}-{number}");
            let response = insist(shims, &order).await;
            told.borrow_mut().insert(order, response);
        }
    };
    let calls = join_all((0..CALLERS).map(&send_orders));
    let kills = async {
        while !is_over() {
            // On a busy machine, shims could be killed faster than they start.
            let before = told.borrow().len();
            eventually("an order has a response", async || told.borrow().len() > before || is_over()).await;

            let pause = rand::rng().random_range(100..2_000);
            tokio::time::sleep(Duration::from_millis(pause)).await;
            let one = rand::rng().random_range(0..2);
            running[one].kill().await.expect("our own child can be killed");
            running[one] = shim.start(&backend, shims[one], route);
        }
    };
    tokio::join!(calls, kills);

    let told = told.take();
    for (order, first) in &told {
        assert_eq!(&insist(shims, order).await, first, "{order}: the same when asked again");
    }
    let executed = send(request(bank, Method::GET, "/", &[], "")).await.expect("the bank serves");
    let executed = serde_json::from_str(&executed.body).expect("JSON");
    let operator = Operator::new(&shim.cluster.client, "bank", None);
    let listed = operator.unknown().await.expect("the cluster serves");
    (told, executed, listed.into_iter().map(|unknown| unknown.id).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Prometheus, nginx or Python"]
async fn no_order_is_paid_twice_while_shims_are_killed() {
    let (told, executed, listed) = run("/pay=once", |told| told.said.is_some()).await;
    let twice: Vec<_> = executed.iter().filter(|(_, count)| **count > 1).collect();
    assert!(twice.is_empty(), "paid twice: {twice:?}");
    let unknown = told.iter().filter(|(_, told)| told.said.is_some());
    let unknown: BTreeSet<String> = unknown.map(|(order, _)| format!("keys/{order}")).collect();
    assert_eq!(unknown, listed, "whatever has no answer is listed, and nothing else");
    for (order, told) in told.iter().filter(|(_, told)| told.said.is_none()) {
        assert!(executed.contains_key(order) && told.body.starts_with("payment "), "{order}: {told:?}");
    }
    println!("{} orders, of {} nobody knows", told.len(), unknown.len());
    assert!(told.len() > ORDERS_MIN && !unknown.is_empty(), "too little happened to say: {}", told.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Prometheus, nginx or Python"]
async fn a_route_that_may_be_repeated_leaves_no_doubt() {
    let (told, executed, listed) = run("/pay=repeat", |_| true).await;
    assert!(told.values().all(|told| told.said.is_none() && told.body.starts_with("payment ")), "{told:?}");
    assert!(listed.is_empty() && told.keys().all(|order| executed.contains_key(order)), "{listed:?}");
    let again = executed.values().filter(|count| **count > 1).count();
    println!("{} orders, {again} of them sent to the bank again", told.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Prometheus, nginx or Python"]
async fn what_a_dead_shim_left_is_found_by_another() {
    let shim = Program::find().await;
    let backend = tokio::net::TcpListener::bind(own_address()).await.expect("free");
    let url = format!("http://{}", backend.local_addr().expect("it listens"));
    let (first, second) = (own_address(), own_address());
    let mut dies = shim.start(&url, first, "/pay=once");
    let call = tokio::spawn(insist([first, first], "7"));
    let (_connection, _) = finished("the call comes", backend.accept()).await.expect("it listens");
    dies.kill().await.expect("our own child can be killed");
    call.abort();
    let _other = shim.start(&url, second, "/pay=once");
    let operator = Operator::new(&shim.cluster.client, "bank", None);
    eventually("an operator sees it", async || {
        operator.unknown().await.is_ok_and(|listed| listed.len() == 1)
    })
    .await;
    eventually("the other shim says so", async || {
        let call = request(second, Method::POST, "/pay", &[("idempotency-key", "7")], "7");
        send(call).await.is_ok_and(|told| told.said.as_deref() == Some("unknown"))
    })
    .await;
    assert_eq!(pay(second, "7", "7").await.said.as_deref(), Some("unknown"));
}
