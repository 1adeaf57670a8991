//! Tests of RabbitMQ: sending messages, receiving them, and recognising repeated deliveries.

use crate::servers::{
    Release, broker, channel, connect, for_each_release, new_postgres, new_queue, new_queue_with,
    until_queues_are_kept,
};
use lapin::BasicProperties;
use lapin::options::{BasicGetOptions, BasicNackOptions};
use lapin::types::{AMQPValue, FieldTable};
use oarlock_atomic::amqp::{RabbitMq, Received};
use oarlock_atomic::inbox::{Delivery, Inbox, Source};
use oarlock_atomic::message::Message;
use oarlock_atomic::outbox::{self, Broker, PostgresOutbox, Publication, Relay, Table};
use oarlock_atomic::{Domain, Failure, Follower, TxId};
use oarlock_test_cluster::{finished, stays_pending, wait_for_value};
use oarlock_test_databases::{Server, rabbitmq, rabbitmq_4};
use std::time::Duration;

for_each_release! {
    bodies_and_headers_arrive_as_they_are
    a_refused_message_is_told_from_its_neighbours
    a_message_whose_acknowledgement_was_lost_is_recognised
    consumers_and_messages_outlive_a_killed_broker
    a_late_confirmation_is_no_loss
    what_fails_comes_again_and_ends_with_the_dead
    an_outbox_waits_for_its_broker_and_reports_what_no_queue_takes
    a_transaction_has_a_message_follow_under_its_branch
    messages_that_return_too_often_stay
    a_dead_letter_is_only_in_its_queue
    a_full_queue_is_no_refusal
    consumers_go_on_while_the_broker_takes_no_messages
}

pub async fn publish(rabbit: &RabbitMq, message: Message) -> Result<(), Failure> {
    rabbit.publish(&[&message]).await.pop().unwrap()
}

/// Returns whether no message arrives within a second.
async fn stays_empty(mut source: impl Source<Delivery = Received>) -> bool {
    stays_pending(Duration::from_secs(1), source.next()).await
}

async fn bodies_and_headers_arrive_as_they_are(release: Release) {
    let Some(server) = broker(release).await else { return };
    let (rabbit, queue) = new_queue(&server).await;
    let mut source = rabbit.consume(&queue);
    for body in [&b""[..], b"\xff\xfe\x00", b"order 7"] {
        let message =
            Message::new(&queue, body.to_vec()).id("7").header("kind", "größer").header("empty", "");
        publish(&rabbit, message).await.unwrap();
        let received = source.next().await.unwrap();
        assert_eq!(received.body(), body);
        assert_eq!(received.header("kind"), Some("größer".as_bytes()));
        assert_eq!((received.header("empty"), received.header("none")), (Some(&b""[..]), None));
        assert_eq!(received.delivery().properties.delivery_mode(), &Some(2), "it survives a restart");
        received.acknowledge().await.unwrap();
    }
}

async fn a_refused_message_is_told_from_its_neighbours(release: Release) {
    let Some(server) = broker(release).await else { return };
    let (rabbit, queue) = new_queue(&server).await;
    let messages: Vec<Message> = (0..40)
        .map(|number| {
            let topic = if number % 7 == 3 { "nowhere" } else { queue.as_str() };
            Message::new(topic, "").id(number.to_string())
        })
        .collect();
    let outcomes = rabbit.publish(&messages.iter().collect::<Vec<_>>()).await;
    for (number, outcome) in outcomes.iter().enumerate() {
        match outcome {
            Err(Failure::Refused { reason, .. }) if number % 7 == 3 => {
                assert!(reason.contains("no queue takes it"))
            }
            Ok(()) if number % 7 != 3 => {}
            other => panic!("{number}: {other:?}"),
        }
    }
    // The same id is used for several topics, and twice for one topic.
    let same = [&*queue, "nowhere", &*queue].map(|topic| Message::new(topic, "").id("order-7"));
    let outcomes = rabbit.publish(&same.iter().collect::<Vec<_>>()).await;
    assert_eq!(outcomes.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false, true], "{outcomes:?}");
    // The broker closes the channel because of this message.
    let lost = rabbit.clone().exchange("no such exchange");
    assert!(matches!(publish(&lost, Message::new(&queue, "").id("1")).await, Err(Failure::Refused { .. })));
    assert_eq!(publish(&rabbit, Message::new(&queue, "").id("1")).await, Ok(()));
}

async fn a_message_whose_acknowledgement_was_lost_is_recognised(release: Release) {
    let Some(server) = broker(release).await else { return };
    let Some(config) = new_postgres().await else { return };
    let (rabbit, queue) = new_queue(&server).await;
    publish(&rabbit, Message::new(&queue, "").id("7")).await.unwrap();
    let mut client = connect(&config).await;
    let mut inbox = Inbox::new("test", rabbit.consume(&queue)).unwrap();
    // Simulates a worker that is killed between commit and acknowledgement.
    let mut tx = client.transaction().await.unwrap();
    let message = inbox.next().await.unwrap();
    let mark = message.mark().clone();
    assert!(oarlock_atomic::local::LocalTransaction::record(&mut tx, &mark).await.unwrap());
    tx.commit().await.unwrap();
    drop((message, inbox));

    let mut inbox = Inbox::new("test", rabbit.consume(&queue)).unwrap();
    let again = inbox.next().await.unwrap();
    assert!(again.delivery().redelivered);
    assert!(again.begin(client.transaction().await.unwrap()).await.unwrap().is_none());
    // Dropped, so that the messages that this inbox has not acknowledged go to the next one.
    drop(inbox);
    assert!(stays_empty(rabbit.consume(&queue)).await, "it is acknowledged");
}

async fn consumers_and_messages_outlive_a_killed_broker(release: Release) {
    let Some(mut server) = broker(release).await else { return };
    let (rabbit, queue) = new_queue(&server).await;
    let mut source = rabbit.consume(&queue);
    publish(&rabbit, Message::new(&queue, "one").id("1")).await.unwrap();
    let received = source.next().await.unwrap();
    until_queues_are_kept().await;
    tokio::task::block_in_place(|| server.restart());
    assert!(received.acknowledge().await.is_err(), "its channel has ended");
    let again = source.next().await.unwrap();
    assert_eq!(again.body(), b"one");
    again.acknowledge().await.unwrap();
    // The first attempts may still use the old connection.
    let is_settled = |outcome: &Result<(), Failure>| !matches!(outcome, Err(Failure::Unreachable { .. }));
    wait_for_value(async || publish(&rabbit, Message::new(&queue, "two").id("2")).await, is_settled)
        .await
        .unwrap();
    assert_eq!(source.next().await.unwrap().body(), b"two");
}

async fn a_late_confirmation_is_no_loss(release: Release) {
    let Some(server) = broker(release).await else { return };
    let (rabbit, queue) = new_queue(&server).await;
    let impatient = rabbit.clone().patience(Duration::from_millis(500));
    publish(&rabbit, Message::new(&queue, "").id("0")).await.unwrap();
    server.freeze();
    let late = publish(&impatient, Message::new(&queue, "").id("7")).await;
    server.thaw();
    assert!(matches!(late, Err(Failure::Unreachable { .. })), "{late:?}");
    publish(&rabbit, Message::new(&queue, "").id("7")).await.unwrap();
    publish(&rabbit, Message::new(&queue, "last").id("8")).await.unwrap();
    let mut source = rabbit.consume(&queue);
    let mut ids = Vec::new();
    loop {
        let received = source.next().await.unwrap();
        if received.body() == b"last" {
            break;
        }
        ids.push(received.identity());
        received.acknowledge().await.unwrap();
    }
    ids.dedup();
    assert_eq!(ids.len(), 2, "the repetition has the same id: {ids:?}");
}

async fn what_fails_comes_again_and_ends_with_the_dead(release: Release) {
    let Some(server) = broker(release).await else { return };
    let (rabbit, queue) = new_queue(&server).await;
    let (_, dead) = new_queue(&server).await;
    publish(&rabbit, Message::new(&queue, "bad").id("7").header("kind", "k")).await.unwrap();
    let mut inbox = Inbox::new("test", rabbit.consume(&queue).dead_letters(&dead)).unwrap().attempts(2);
    for attempt in 1..=2 {
        let message = inbox.next().await.unwrap();
        assert_eq!(message.attempt(), attempt);
        message.fail("unreadable").await.unwrap();
    }
    let mut dead_letters = rabbit.consume(&dead);
    let letter = dead_letters.next().await.unwrap();
    assert_eq!((letter.body(), letter.header("kind")), (&b"bad"[..], Some(&b"k"[..])));
    assert_eq!(letter.header("oarlock-reason"), Some(&b"unreadable"[..]));
    letter.acknowledge().await.unwrap();
    drop((inbox, dead_letters));
    assert!(stays_empty(rabbit.consume(&queue)).await);
    nameless(&server, &rabbit, &queue, &dead).await;
}

/// Tests that a message without an id is set aside, or an error, or has its id in another place.
async fn nameless(server: &Server, rabbit: &RabbitMq, queue: &str, dead: &str) {
    put(server, queue, BasicProperties::default()).await;
    let refused = rabbit.consume(queue).next().await.map(|_| ()).unwrap_err().to_string();
    assert!(refused.contains("has no message_id"), "{refused}");
    let mut named = rabbit.consume(queue).named_by(|message| String::from_utf8(message.data.clone()).ok());
    named.next().await.unwrap().acknowledge().await.unwrap();
    drop(named);
    put(server, queue, BasicProperties::default()).await;
    let mut source = rabbit.consume(queue).dead_letters(dead);
    let mut dead = rabbit.consume(dead).named_by(|_| Some(String::new()));
    // A source sets messages aside only while it is polled.
    let letter = tokio::select! {
        received = source.next() => panic!("it was not set aside: {:?}", received.map(drop)),
        letter = finished("it is set aside", dead.next()) => letter.unwrap(),
    };
    assert_eq!(letter.header("oarlock-reason"), Some(&b"it has no message_id"[..]));
}

async fn an_outbox_waits_for_its_broker_and_reports_what_no_queue_takes(release: Release) {
    let Some(mut server) = broker(release).await else { return };
    let Some(config) = new_postgres().await else { return };
    let (rabbit, queue) = new_queue(&server).await;
    let table = PostgresOutbox::new(config.clone());
    table.init().await.unwrap();
    let relay = Relay::new(table, rabbit.clone()).attempts(1);
    let mut client = connect(&config).await;
    let mut tx = client.transaction().await.unwrap();
    outbox::send(&mut tx, &Message::new(&queue, "one").id("1")).await.unwrap();
    outbox::send(&mut tx, &Message::new("nowhere", "two").id("2")).await.unwrap();
    tx.commit().await.unwrap();
    until_queues_are_kept().await;
    tokio::task::block_in_place(|| server.kill());
    assert!(matches!(relay.pass().await, Err(Failure::Unreachable { .. })));
    tokio::task::block_in_place(|| server.start());
    assert_eq!(relay.pass().await, Ok(1));
    assert_eq!(rabbit.consume(&queue).next().await.unwrap().body(), b"one");
    let refusals = PostgresOutbox::new(config).refused(9).await.unwrap();
    assert_eq!((refusals.len(), refusals[0].id.as_str(), refusals[0].is_aside), (1, "2", true));
}

async fn a_transaction_has_a_message_follow_under_its_branch(release: Release) {
    let Some(server) = broker(release).await else { return };
    let (rabbit, queue) = new_queue(&server).await;
    let branch = TxId { domain: Domain(7), epoch: 1, number: 2 }.branch("rabbit");
    let payload = Message::new(&queue, b"\xff".to_vec()).header("kind", "k").to_payload();
    for _ in 0..2 {
        rabbit.deliver(&branch, &payload).await.unwrap();
    }
    let mut source = rabbit.consume(&queue);
    for _ in 0..2 {
        let received = source.next().await.unwrap();
        assert_eq!(received.identity(), oarlock_atomic::inbox::Identity::Id(branch.to_string()));
        assert_eq!((received.body(), received.header("kind")), (&b"\xff"[..], Some(&b"k"[..])));
        received.acknowledge().await.unwrap();
    }
    let unreadable = rabbit.deliver(&branch, &"hello".into()).await;
    assert!(matches!(unreadable, Err(Failure::Refused { .. })), "{unreadable:?}");
}

/// Publishes a message without waiting for a confirmation, as any program may do.
async fn put(server: &Server, queue: &str, properties: BasicProperties) {
    let (connection, channel) = channel(server).await;
    channel.basic_publish("".into(), queue.into(), Default::default(), b"body", properties).await.unwrap();
    connection.close(200, "done".into()).await.unwrap();
}

/// Takes the message from a queue and returns it, `times` times.
async fn return_often(server: &Server, queue: &str, times: usize) {
    let (_connection, channel) = channel(server).await;
    for _ in 0..times {
        // A message that was just returned or published may not be available at once.
        let take = async || channel.basic_get(queue.into(), BasicGetOptions::default()).await.unwrap();
        let taken = wait_for_value(take, Option::is_some).await.unwrap();
        taken.nack(BasicNackOptions { multiple: false, requeue: true }).await.unwrap();
    }
}

async fn messages_that_return_too_often_stay(release: Release) {
    let Some(server) = broker(release).await else { return };
    let quorum = ("x-queue-type", AMQPValue::LongString("quorum".into()));
    let (rabbit, queue) = new_queue_with(&server, std::slice::from_ref(&quorum)).await;
    let source = || rabbit.consume(&queue);
    if release == Release::Four {
        publish(&rabbit, Message::new(&queue, "").id("0")).await.unwrap();
        return_often(&server, &queue, 21).await;
        assert!(stays_empty(source()).await, "RabbitMQ itself removes it");
    }
    publish(&rabbit, Message::new(&queue, "body").id("1").header("kind", "k")).await.unwrap();
    for _ in 0..3 {
        // The consumer below returns the message once more: 20 times in all.
        return_often(&server, &queue, 19).await;
        let received = finished("it is still there", async { source().next().await.unwrap() }).await;
        assert_eq!((received.body(), received.header("kind")), (&b"body"[..], Some(&b"k"[..])));
        assert_eq!(received.delivery().routing_key.as_str(), queue);
        assert!(received.delivery().redelivered);
        assert_eq!(received.header("oarlock-original"), None);
        drop(received);
    }
    // If the queue accepts no returned message, each message is replaced by a copy.
    let none = ("x-delivery-limit", AMQPValue::LongInt(0));
    let (rabbit, queue) = new_queue_with(&server, &[quorum, none]).await;
    publish(&rabbit, Message::new(&queue, "").id("2")).await.unwrap();
    let mut source = rabbit.consume(&queue).delivery_limit(0);
    for _ in 0..3 {
        drop(source.next().await.unwrap());
    }
    source.next().await.unwrap().acknowledge().await.unwrap();
    drop(source);
    assert!(stays_empty(rabbit.consume(&queue)).await, "there is one of it");
}

async fn a_dead_letter_is_only_in_its_queue(release: Release) {
    let Some(server) = broker(release).await else { return };
    let (rabbit, queue) = new_queue(&server).await;
    let ((_, dead), (_, further)) = (new_queue(&server).await, new_queue(&server).await);
    let mut headers = FieldTable::default();
    let further_queues = vec![AMQPValue::LongString(further.as_str().into())];
    headers.insert("CC".into(), AMQPValue::FieldArray(further_queues.into()));
    let properties = BasicProperties::default().with_message_id("7".into()).with_headers(headers);
    let properties = properties.with_expiration("60000".into()).with_user_id("guest".into());
    put(&server, &queue, properties).await;
    rabbit.consume(&further).next().await.unwrap().acknowledge().await.unwrap();

    let source = rabbit.consume(&queue).dead_letters(&dead).on_report(|_| {});
    let mut inbox = Inbox::new("test", source).unwrap().attempts(1);
    inbox.next().await.unwrap().fail("unreadable").await.unwrap();
    let letter = rabbit.consume(&dead).next().await.unwrap();
    assert_eq!(letter.delivery().properties.expiration(), &None, "it waits until somebody looks");
    assert_eq!(letter.header("oarlock-expiration"), Some(&b"60000"[..]));
    assert_eq!(letter.header("oarlock-user-id"), Some(&b"guest"[..]));
    letter.acknowledge().await.unwrap();
    assert!(stays_empty(rabbit.consume(&further)).await, "it went there once");
}

async fn a_full_queue_is_no_refusal(release: Release) {
    let Some(server) = broker(release).await else { return };
    let arguments = [
        ("x-max-length", AMQPValue::LongInt(1)),
        ("x-overflow", AMQPValue::LongString("reject-publish".into())),
    ];
    let (rabbit, full) = new_queue_with(&server, &arguments).await;
    let (_, other) = new_queue(&server).await;
    publish(&rabbit, Message::new(&full, "").id("1")).await.unwrap();
    let messages = [Message::new(&full, "").id("2"), Message::new(&other, "").id("3")];
    let publications = rabbit.offer(&messages.iter().collect::<Vec<_>>()).await;
    assert!(matches!(&publications[0], Publication::Postponed { .. }), "{publications:?}");
    assert_eq!(publications[1], Publication::Confirmed);
}

async fn consumers_go_on_while_the_broker_takes_no_messages(release: Release) {
    // More free space than any machine has, so that the broker raises an alarm.
    let settings = [("disk_free_limit.absolute", "1000000000000000")];
    let start = if release == Release::Four { rabbitmq_4 } else { rabbitmq };
    let Some(server) = tokio::task::block_in_place(|| start(&settings)) else { return };
    let (rabbit, queue) = new_queue(&server).await;
    // The broker still accepts the first message of a connection. Then it blocks the connection, which cannot even be
    // closed gracefully.
    let mut connections = Vec::new();
    for id in ["1", "2"] {
        let (connection, channel) = channel(&server).await;
        let properties = BasicProperties::default().with_message_id(id.into());
        channel
            .basic_publish("".into(), queue.as_str().into(), Default::default(), b"", properties)
            .await
            .unwrap();
        connections.push((connection, channel));
    }
    let impatient = rabbit.clone().patience(Duration::from_secs(2));
    let mut source = rabbit.consume(&queue).prefetch(1);
    let first = source.next().await.unwrap();
    let is_blocked = |failure: &Failure| failure.to_string().contains("short of memory or disk");
    wait_for_value(
        async || publish(&impatient, Message::new("nowhere", "").id("3")).await.unwrap_err(),
        is_blocked,
    )
    .await;
    first.acknowledge().await.unwrap();
    let second = finished("the acknowledgement has arrived", source.next()).await;
    second.unwrap().acknowledge().await.unwrap();
}
