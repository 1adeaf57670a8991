//! Tables of results, no wider than the terminal.
//!
//! In a file or a pipe a table is complete. On a terminal, columns that do not fit are left out, the least
//! important first, and a note names them. Cells that are still too wide wrap between words. Ids and
//! addresses never wrap, so that they can be copied.

use crate::output::say;
use comfy_table::{Cell, ColumnConstraint, ContentArrangement, Table, Width, presets};

/// Least width of a column whose text wraps, with the blanks around it.
const TEXT_MIN: usize = 14;
/// Blanks around a cell.
const PADDING: usize = 2;

/// An empty table in the project's style, with these column headings. On a terminal, all headings are in lower case.
/// In a file or a pipe they stay as given, because scripts may look for them.
pub fn with_header(header: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_preset(presets::NOTHING).set_content_arrangement(ContentArrangement::Dynamic);
    // A terminal that nobody has given a size, as in CI jobs, reports no columns. It is treated like a file.
    if table.width() == Some(0) {
        table.force_no_tty();
    }
    if table.width().is_some() {
        table.set_header(header.iter().map(|heading| heading.to_lowercase()));
    } else {
        table.set_header(header.to_vec());
    }
    table
}

/// Prints a table. `spare` lists the columns that may be left out, the least important first.
pub fn print(mut table: Table, spare: &[&str]) {
    let left_out = fit(&mut table, spare);
    say!("{table}");
    if !left_out.is_empty() {
        eprintln!("(no room for {}; -o json has all)", left_out.join(", ").to_lowercase());
    }
}

/// Makes a table fit the terminal, if there is one. Returns the columns that were left out.
fn fit<'a>(table: &mut Table, spare: &[&'a str]) -> Vec<&'a str> {
    let Some(room) = table.width().map(usize::from) else { return Vec::new() };
    let header = table.header().into_iter().flat_map(|header| header.cell_iter());
    let names: Vec<String> = header.map(Cell::content).collect();
    let widths = table.column_max_content_widths().into_iter().map(|width| usize::from(width) + PADDING);
    let widths: Vec<usize> = widths.collect();
    let mut shown: Vec<usize> = (0..widths.len()).collect();
    // The last column has no blank behind it.
    let is_too_wide = |shown: &[usize]| shown.iter().map(|at| widths[*at]).sum::<usize>() > room + 1;
    let mut left_out = Vec::new();
    for spare in spare {
        if is_too_wide(&shown) && names.iter().any(|name| name.eq_ignore_ascii_case(spare)) {
            shown.retain(|at| !names[*at].eq_ignore_ascii_case(spare));
            left_out.push(*spare);
        }
    }
    let wraps = is_too_wide(&shown);
    for (at, width) in widths.into_iter().enumerate() {
        let has_words = table.column_cells_iter(at).flatten().any(|cell| cell.content().contains(' '));
        let column = table.column_mut(at).expect("every width is a column's");
        if !shown.contains(&at) {
            column.set_constraint(ColumnConstraint::Hidden);
        } else if wraps && has_words {
            let least = Width::Fixed(width.min(TEXT_MIN) as u16);
            column.set_constraint(ColumnConstraint::LowerBoundary(least));
        } else {
            column.set_constraint(ColumnConstraint::ContentWidth);
        }
        if shown.last() == Some(&at) {
            column.set_padding((1, 0));
        }
    }
    left_out
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A table with one row on a terminal of this width, and the columns that were left out.
    fn on(width: u16, header: &[&str], row: &[&str], spare: &[&'static str]) -> (String, Vec<&'static str>) {
        let mut table = with_header(header);
        table.add_row(row.to_vec()).set_width(width);
        let left_out = fit(&mut table, spare);
        (table.to_string(), left_out)
    }

    fn width(text: &str) -> usize {
        text.lines().map(|line| line.chars().count()).max().unwrap_or(0)
    }

    #[test]
    fn columns_are_left_out_until_the_rest_fits() {
        let (header, row) = (["id", "at", "term", "lag"], ["0123456789", "0123456789", "01234", "012"]);
        // With a blank before each column, and one behind each but the last: 11 + 1, 11 + 1, 6 + 1, 4.
        for (room, expected) in
            [(35, vec![]), (34, vec!["term"]), (28, vec!["term"]), (27, vec!["term", "lag"])]
        {
            let (text, left_out) = on(room, &header, &row, &["term", "lag"]);
            assert_eq!(left_out, expected, "{room}: {text}");
            assert!(width(&text) <= usize::from(room), "{room}: {text}");
            assert!(text.contains("0123456789  0123456789"), "{room}: {text}");
        }
    }

    #[test]
    fn text_wraps_between_words_and_ids_stay_whole() {
        let row = ["4611686018427387905", "the command ended with exit code 1 and then some more"];
        let (text, _) = on(50, &["session", "reason"], &row, &[]);
        assert!(width(&text) <= 50 && text.contains(row[0]) && text.contains("the command ended"), "{text}");
        let (text, _) = on(10, &["session", "reason"], &row, &[]);
        assert!(text.contains(row[0]) && text.contains("the command"), "{text}");
    }

    #[test]
    fn a_file_gets_everything() {
        let mut table = with_header(&["a", "b"]);
        table.add_row(["x".repeat(300), "y ".repeat(300)]).force_no_tty();
        assert!(fit(&mut table, &["b"]).is_empty());
        assert_eq!(table.to_string().lines().count(), 2);
    }
}
