//! The stored state below the changes of an entry, without the span that the entry has cleared.

use crate::view::{ClearedSpan, View};
use bytes::Bytes;
use std::ops::ControlFlow;

/// A view in which one span may be hidden.
pub(crate) struct StateBelow<'v> {
    pub(crate) view: &'v dyn View,
    pub(crate) cleared: Option<ClearedSpan>,
}

impl View for StateBelow<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        let is_hidden = self.cleared.as_ref().is_some_and(|cleared| cleared.contains(key));
        if is_hidden { None } else { self.view.get(key) }
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) {
        let Some(cleared) = &self.cleared else { return self.view.scan(from, to, reverse, visit) };
        let mut parts = [(from, to.min(&cleared.from[..])), (from.max(&cleared.to[..]), to)];
        if reverse {
            parts.reverse();
        }
        let mut flow = ControlFlow::Continue(());
        for (from, to) in parts {
            if from < to && flow.is_continue() {
                self.view.scan(from, to, reverse, &mut |key, value| {
                    flow = visit(key, value);
                    flow
                });
            }
        }
    }
}

/// Merges the view's records and the overlay's in order; where both have a key, the overlay's value counts.
pub(super) fn merge<'a>(
    view: &dyn View,
    from: &[u8],
    to: &[u8],
    reverse: bool,
    own: impl Iterator<Item = (&'a Bytes, Option<&'a Bytes>)>,
    visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
) {
    let mut own = own.peekable();
    let mut stopped = false;
    view.scan(from, to, reverse, &mut |key, value| {
        let mut hidden = false;
        while let Some((own_key, new)) = own
            .next_if(|(own_key, _)| if reverse { own_key.as_ref() >= key } else { own_key.as_ref() <= key })
        {
            hidden |= own_key.as_ref() == key;
            if let Some(new) = new
                && visit(own_key, new).is_break()
            {
                stopped = true;
                return ControlFlow::Break(());
            }
        }
        if !hidden && visit(key, value).is_break() {
            stopped = true;
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    });
    if stopped {
        return;
    }
    for (key, new) in own {
        if let Some(new) = new
            && visit(key, new).is_break()
        {
            return;
        }
    }
}
