//! Numbers and lists for sentences.

/// A number with its noun, such as `1 call` or `2 calls`.
pub(crate) fn counted(count: u64, one: &str, several: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { several })
}

/// A duration in its largest unit of which it has at least two, rounded down.
pub(crate) fn duration(ms: u64) -> String {
    let units = [(86_400_000, "days"), (3_600_000, "hours"), (60_000, "minutes"), (1_000, "s")];
    let (size, unit) = units.into_iter().find(|(size, _)| ms >= 2 * size).unwrap_or((1, "ms"));
    format!("{} {unit}", ms / size)
}

/// A size in its largest binary unit of which it has at least two, rounded down.
pub(crate) fn size(bytes: u64) -> String {
    let units = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    let (size, unit) = units.into_iter().find(|(size, _)| bytes >= 2 * size).unwrap_or((1, "bytes"));
    format!("{} {unit}", bytes / size)
}

/// A list such as `a, b and c`. Only the first items of a long one are named.
pub(crate) fn listed<T: AsRef<str>>(items: impl IntoIterator<Item = T>) -> String {
    const NAMED_MAX: usize = 5;
    let mut items: Vec<String> = items.into_iter().map(|item| item.as_ref().to_owned()).collect();
    if items.len() > NAMED_MAX + 1 {
        let rest = items.split_off(NAMED_MAX).len();
        items.push(format!("{rest} more"));
    }
    match items.pop() {
        Some(last) if !items.is_empty() => format!("{} and {last}", items.join(", ")),
        last => last.unwrap_or_default(),
    }
}
