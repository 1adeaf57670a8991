//! Shared code of this crate's fuzz targets, which `tests/fuzz` runs.

/// Sizes into which a fuzz target splits its bytes. They are used in turn, and each counts one more than its value.
pub(crate) type PieceSizes = [u8; 4];

/// Splits bytes as a network may deliver them.
pub(crate) fn pieces(mut bytes: &[u8], sizes: PieceSizes) -> impl Iterator<Item = &[u8]> {
    sizes.into_iter().cycle().map_while(move |size| {
        let piece = bytes.split_off(..bytes.len().min(usize::from(size) + 1))?;
        (!piece.is_empty()).then_some(piece)
    })
}
