//! Tests of databases as participants in transactions, with real servers. The tests in `promises` run on all databases;
//! the other files test the features of one database.

mod local;
mod mariadb;
mod mysql_tls;
mod postgres;
mod postgres_pool;
mod postgres_replica;
mod postgres_tls;
mod promises;
mod sqlite;
mod test_database;

/// Defines a test for each promise and each database.
macro_rules! every_kind_keeps {
    ($($promise:ident)*) => {
        mod in_postgresql { $(
            #[tokio::test(flavor = "multi_thread")]
            #[ignore = "needs a database or a broker"]
            async fn $promise() {
                let Some(test_database) = crate::postgres::PostgresTestDatabase::new().await else { return };
                crate::promises::$promise(test_database).await;
            }
        )* }
        mod in_postgresql_behind_a_pool { $(
            #[tokio::test(flavor = "multi_thread")]
            #[ignore = "needs a database or a broker"]
            async fn $promise() {
                let Some(test_database) = crate::postgres_pool::pooled().await else { return };
                crate::promises::$promise(test_database).await;
            }
        )* }
        mod in_mariadb { $(
            #[tokio::test(flavor = "multi_thread")]
            #[ignore = "needs a database or a broker"]
            async fn $promise() {
                let Some(test_database) = crate::mariadb::MySqlTestDatabase::in_mariadb().await else { return };
                crate::promises::$promise(test_database).await;
            }
        )* }
        mod in_mysql { $(
            #[tokio::test(flavor = "multi_thread")]
            #[ignore = "needs a database or a broker"]
            async fn $promise() {
                let Some(test_database) = crate::mariadb::MySqlTestDatabase::in_mysql().await else { return };
                crate::promises::$promise(test_database).await;
            }
        )* }
    };
}

every_kind_keeps! {
    a_prepared_branch_is_listed_until_it_is_finished
    a_branch_is_committed_twice
    a_branch_is_aborted_twice
    several_finish_a_branch_at_once
    another_process_finishes_a_branch
    a_branch_that_was_rolled_back_by_hand_is_missing
    a_branch_that_was_committed_by_hand_cannot_be_aborted
    a_branch_that_was_rolled_back_leaves_no_lock
    a_branch_whose_owner_is_gone_leaves_no_lock
    after_a_failed_statement_the_vote_is_no
    what_is_left_of_one_branch_does_not_meet_the_next
    after_the_vote_nothing_more_is_written
    a_silent_owner_loses_its_branch
    only_names_are_finished
    receipts_are_read_in_pages_and_purged
    the_table_is_created_by_several_while_branches_are_prepared
}
