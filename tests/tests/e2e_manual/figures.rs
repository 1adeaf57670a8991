//! Checks that the figures in the README are equal to those of `docs/performance.md`.

use oarlock_tests::root;
use std::fs::read_to_string;

/// Returns the cells of the last row of a table that begins with these cells.
fn row<'p>(page: &'p str, begin: &str) -> Vec<&'p str> {
    let row = page.lines().rfind(|line| line.starts_with(&format!("| {begin} |")));
    row.unwrap_or_else(|| panic!("there is no row {begin}")).split('|').map(str::trim).skip(1).collect()
}

/// Returns the number with which a cell begins.
fn number(cell: &str) -> f64 {
    cell.split(' ').next().and_then(|word| word.parse().ok()).unwrap_or_else(|| panic!("no number: {cell}"))
}

#[test]
fn the_readme_has_the_figures_of_the_comparison() {
    let read = |name: &str| read_to_string(root().join(name)).expect("the file is in the tree");
    let page = read("docs/performance.md");
    let compact = |name: &str| number(row(&page, name)[1]);
    let spread = |name: &str| number(row(&page, name)[2]);

    let faults = ["freeze", "partition", "power-cut"];
    let longest_ms = faults.map(|fault| number(row(&page, fault)[3])).into_iter().fold(0.0, f64::max);
    let with_library = longest_ms / 1000.0;

    let faults = ["kill-leader", "pause-leader", "partition-leader"];
    let through_etcd = faults.map(|fault| number(row(&page, fault)[2])).into_iter().fold(0.0, f64::max);
    let etcd = faults.map(|fault| number(row(&page, fault)[3]));
    let etcd_shortest = etcd.into_iter().fold(f64::INFINITY, f64::min);
    let etcd_longest = etcd.into_iter().fold(0.0, f64::max);

    let text = read("README.md").split_whitespace().collect::<Vec<_>>().join(" ");
    for figure in [
        format!("{:.1} times the rate of etcd or ZooKeeper", compact("geometric mean")),
        format!("{:.2} times in the worst, with `--runtime compact`", compact("worst cell")),
        format!("it reached {:.1} and {:.2} times", spread("geometric mean"), spread("worst cell")),
        format!("etcd needed {etcd_shortest:.1} to {etcd_longest:.1} s"),
        format!("[about {with_library:.1} s](docs/performance.md"),
        format!("[about {through_etcd:.1} s](docs/performance.md"),
    ] {
        assert!(text.contains(&figure), "the benchmarks say, and the README does not: {figure}");
    }
}
