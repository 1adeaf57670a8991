//! Prints lists that may be empty.

use crate::table;
use comfy_table::Table;

/// Prints a table like [`table::print`]. If it has no rows, prints `if_empty` on standard error instead.
pub fn print_list(rows: Table, spare: &[&str], if_empty: &str) {
    if rows.is_empty() { eprintln!("{if_empty}") } else { table::print(rows, spare) }
}
